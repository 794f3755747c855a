package conn

import (
	"context"
	"crypto/tls"
	"io"
	"math"
	"net"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
)

const (
	maxMessageBytes = 8 << 20
	clusterMetadata = "quorus-cluster"
	connectTime     = 4 * time.Second
)

// Node is the address of a node, and the connection to it. That opens when it is needed.
type Node struct {
	// Address has the form scheme://host:port.
	Address string
	nodes   *Nodes
	// answeredAt is the time of its last answer.
	answeredAt atomic.Pointer[time.Time]

	mu      sync.Mutex
	current *channel
}

// channel is closed when it is not the current one of its node, and no call uses it.
type channel struct {
	*grpc.ClientConn
	users int
	// distrust says why the last certificate was refused.
	distrust atomic.Pointer[error]
}

func (n *Node) isEncrypted() bool { return strings.HasPrefix(n.Address, "https:") }

func (n *Node) authority() string {
	_, authority, _ := strings.Cut(n.Address, "://")
	return authority
}

func (n *Node) host() string {
	host, _, _ := net.SplitHostPort(n.authority())
	return host
}

func (n *Node) noteAnswer() { n.answeredAt.Store(new(time.Now())) }

func (n *Node) hasAnsweredSince(since time.Time) bool {
	at := n.answeredAt.Load()
	return at != nil && at.After(since)
}

func (n *Node) acquire() (*channel, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.nodes.ctx.Err() != nil {
		return nil, ErrClosed
	}
	if n.current == nil {
		c, err := n.dial()
		if err != nil {
			return nil, InvalidConfig("%s: %w", n.Address, err)
		}
		n.current = c
	}
	n.current.users++
	return n.current, nil
}

func (n *Node) dial() (c *channel, err error) {
	c = &channel{}
	security := insecure.NewCredentials()
	if n.isEncrypted() {
		security = credentials.NewTLS(&tls.Config{
			MinVersion:   tls.VersionTLS13,
			Certificates: n.nodes.trust.identity,
			// VerifyConnection replaces the standard check, which knows neither hashes nor the names of nodes.
			InsecureSkipVerify: true,
			VerifyConnection: func(state tls.ConnectionState) error {
				err := n.nodes.trust.verify(n.host(), state.PeerCertificates)
				c.distrust.Store(&err)
				return err
			},
		})
	}
	c.ClientConn, err = grpc.NewClient("passthrough:///"+n.authority(),
		grpc.WithTransportCredentials(security),
		grpc.WithNoProxy(),
		grpc.WithDisableRetry(),
		grpc.WithConnectParams(grpc.ConnectParams{Backoff: backoff.DefaultConfig, MinConnectTimeout: connectTime}),
		// grpc-go allows no shorter time. Calls and workers have faster ways to notice a frozen node.
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: 10 * time.Second, Timeout: 5 * time.Second}),
		grpc.WithStaticStreamWindowSize(maxMessageBytes),
		grpc.WithStaticConnWindowSize(2*maxMessageBytes),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(math.MaxInt32)),
	)
	return c, err
}

// release ends a use. A channel that has failed refuses calls until its own backoff is over, so a new one replaces it.
func (n *Node) release(c *channel, hasFailed bool) {
	n.mu.Lock()
	if hasFailed && n.current == c {
		n.current = nil
	}
	c.users--
	isUnused := c.users == 0 && n.current != c
	n.mu.Unlock()
	if isUnused {
		c.Close()
	}
}

// Disconnect closes the connection. Calls that were sent go on, and the next call opens another connection.
func (n *Node) Disconnect() {
	n.mu.Lock()
	c := n.current
	if c != nil {
		c.users++
	}
	n.mu.Unlock()
	if c != nil {
		n.release(c, true)
	}
}

func (n *Node) key() (string, error) {
	key, err := n.nodes.settings.currentKey()
	if key != "" && !n.isEncrypted() && n.host() != "localhost" && !net.ParseIP(n.host()).IsLoopback() {
		return "", InvalidConfig("the key is not sent to %s, because others could read it on the way. "+
			"Name the endpoint with https://; only connections to this machine may lack encryption", n.Address)
	}
	return key, err
}

// outgoing adds the metadata of a call. The id of the cluster makes a node of another cluster refuse the call.
func (n *Node) outgoing(ctx context.Context, key string) context.Context {
	md, ok := metadata.FromOutgoingContext(ctx)
	if !ok {
		md = metadata.MD{}
	}
	md.Set("max_message_bytes", strconv.Itoa(maxMessageBytes))
	if id := n.nodes.clusterID.Load(); id != nil {
		md.Set(clusterMetadata, *id)
	}
	if md.Delete("authorization"); key != "" {
		md.Set("authorization", "Bearer "+key)
	}
	return metadata.NewOutgoingContext(ctx, md)
}

// invoke makes one try.
func (n *Node) invoke(ctx context.Context, method string, request, reply any, options ...grpc.CallOption) error {
	key, err := n.key()
	if err != nil {
		return err
	}
	clusterID, err := n.send(n.outgoing(ctx, key), method, request, reply, options...)
	n.nodes.learnCluster(clusterID)
	return err
}

func (n *Node) send(ctx context.Context, method string, request, reply any, options ...grpc.CallOption) (clusterID string, err error) {
	c, err := n.acquire()
	if err != nil {
		return "", err
	}
	var header, trailer metadata.MD
	var reached peer.Peer
	own := []grpc.CallOption{grpc.Header(&header), grpc.Trailer(&trailer), grpc.Peer(&reached)}
	hasFailed := false
	if err = c.Invoke(ctx, method, request, reply, append(own, options...)...); err != nil {
		failure := n.errorOf(c, err, reached.Addr == nil)
		err, hasFailed = failure, failure.fromTransport && ctx.Err() == nil
	}
	n.release(c, hasFailed)
	return clusterOf(header, trailer), err
}

func clusterOf(all ...metadata.MD) string {
	for _, md := range all {
		if ids := md[clusterMetadata]; len(ids) > 0 {
			return ids[0]
		}
	}
	return ""
}

// ProxyAnswered is part of the message for an HTTP status of a proxy.
const ProxyAnswered = "a proxy has answered with HTTP"

var ofProxy = regexp.MustCompile(`HTTP status code received from server: (408|429|5\d\d)`)

func (n *Node) errorOf(c *channel, err error, unsent bool) *APIError {
	s := status.Convert(err)
	if len(s.Proto().GetDetails()) > 0 {
		return answerOf(s)
	}
	failure := Broken("%s: %s", n.Address, s.Message())
	failure.unsent = unsent
	switch distrust := c.distrust.Load(); {
	case unsent && distrust != nil && *distrust != nil:
		failure.Reason, failure.Message = "NOT_TRUSTED", "the certificate of "+n.Address+" is not trusted: "+(*distrust).Error()
	// grpc-go tells these causes only in its messages.
	case strings.Contains(s.Message(), "HTTP status code received from server: 413"):
		message := "a proxy has refused the request as too large (HTTP 413); raise its limit, in nginx `client_max_body_size`"
		return &APIError{Code: codes.InvalidArgument, Reason: "PAYLOAD_TOO_LARGE", Message: message}
	case ofProxy.MatchString(s.Message()):
		failure.Message = n.Address + ": " + ProxyAnswered + " " + ofProxy.FindStringSubmatch(s.Message())[1]
	case strings.Contains(s.Message(), "without sending trailers"):
	case strings.Contains(s.Message(), "HTTP status code received from server: 4"), strings.Contains(s.Message(), "looked like an HTTP/1.1 header"):
		failure.Reason, failure.unsent = "NOT_GRPC", true
		failure.Message = n.Address + " does not speak gRPC: it is the HTTP port of a node, or no node at all"
	case s.Code() != codes.Unavailable && s.Code() != codes.Canceled && s.Code() != codes.Internal && s.Code() != codes.DeadlineExceeded:
		return answerOf(s)
	}
	return failure
}

// health is the answer to a health check.
type health struct {
	answered bool
	// serves is false if the node has no majority, or is about to stop.
	serves    bool
	clusterID string
}

// check asks a node for its health. With anyCluster, a node of another cluster answers, too.
func (n *Node) check(ctx context.Context, timeout time.Duration, anyCluster bool) health {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if !anyCluster {
		ctx = n.outgoing(ctx, "")
	}
	var reply grpc_health_v1.HealthCheckResponse
	id, err := n.send(ctx, grpc_health_v1.Health_Check_FullMethodName, &grpc_health_v1.HealthCheckRequest{}, &reply)
	if err == nil {
		return health{true, reply.Status == grpc_health_v1.HealthCheckResponse_SERVING, id}
	}
	if failure, ok := err.(*APIError); ok && !failure.fromTransport {
		return health{true, failure.Code == codes.Unimplemented, id}
	}
	return health{}
}

// Serves reports whether the node answers, and has a majority.
func (n *Node) Serves(ctx context.Context) bool { return n.check(ctx, answerTime, false).serves }

// NextThatAnswers returns the first node after current that answers a health check. If there is none, it returns current,
// which may be the address of a proxy.
func NextThatAnswers(ctx context.Context, nodes []*Node, current *Node) *Node {
	at := slices.Index(nodes, current)
	for _, node := range slices.Concat(nodes[at+1:], nodes[:max(at, 0)]) {
		if node.check(ctx, answerTime, false).answered {
			return node
		}
	}
	return current
}

// Stream is a streaming call at one node. One goroutine may send while another one receives.
type Stream struct {
	stream   grpc.ClientStream
	node     *Node
	channel  *channel
	key      string
	cancel   context.CancelFunc
	received bool
	broken   bool
}

// Open begins a streaming call. The goroutine that receives must call Close.
func (n *Node) Open(ctx context.Context, method string) (*Stream, error) {
	key, err := n.key()
	if err != nil {
		return nil, err
	}
	c, err := n.acquire()
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(n.outgoing(ctx, key))
	stream, err := c.NewStream(ctx, &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}, method)
	if err != nil {
		n.release(c, ctx.Err() == nil)
		cancel()
		return nil, n.errorOf(c, err, true)
	}
	return &Stream{stream: stream, node: n, channel: c, key: key, cancel: cancel}, nil
}

// Send reports whether the stream takes more messages. Receive tells why it has ended.
func (s *Stream) Send(message any) bool { return s.stream.SendMsg(message) == nil }

// CloseSend tells the node that nothing more is sent.
func (s *Stream) CloseSend() { s.stream.CloseSend() }

// accepted waits until the node has begun its answer, or the stream has ended without one.
func (s *Stream) accepted() bool {
	header, _ := s.stream.Header()
	return header != nil
}

// Receive returns an *APIError when the stream has ended. An end without an error counts as a lost connection.
func (s *Stream) Receive(message any) error {
	err := s.stream.RecvMsg(message)
	if err == nil {
		if !s.received {
			header, _ := s.stream.Header()
			s.node.nodes.learnCluster(clusterOf(header))
			s.received = true
		}
		return nil
	}
	if err == io.EOF {
		return Broken("%s closed the stream", s.node.Address)
	}
	failure := s.node.errorOf(s.channel, err, false)
	s.broken = failure.fromTransport && status.Code(err) != codes.Canceled && status.Code(err) != codes.DeadlineExceeded
	if failure.Code == codes.Unauthenticated {
		if key, err := s.node.key(); err == nil && key != s.key {
			return Broken("the key of the stream has ended, and there is a new one")
		}
	}
	return failure
}

// Close ends the call.
func (s *Stream) Close() {
	s.cancel()
	s.node.release(s.channel, s.broken)
}
