package conn

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/codes"

	"quorus.invalid/go/quorusv1"
)

const (
	// headStart is the delay between asking two nodes. It is longer than an answer takes within one continent.
	headStart = 100 * time.Millisecond
	// answerTime limits health checks and the list of nodes.
	answerTime = 2 * time.Second
	// After the first answer about the cluster, the other endpoints have othersTime. It is what a silent one costs.
	othersTime        = 200 * time.Millisecond
	learnEvery        = 30 * time.Second
	learnAfterFailure = 3 * time.Second
)

// Nodes has the nodes that a client or a worker can ask, in the order of preference: those of its region that serve,
// the configured endpoints, and the other nodes. Without a region, there are only the configured endpoints.
type Nodes struct {
	settings   Settings
	trust      *trust
	configured []*Node
	clusterID  atomic.Pointer[string]
	budget     budget
	// ctx ends with Close.
	ctx   context.Context
	close context.CancelFunc

	mu sync.Mutex
	// The slices are replaced, never changed.
	all, near   []*Node
	preferred   *Node
	preparation *shared[error]
	comparisons map[*Node]*shared[*Node]
	learnedAt   time.Time
	hasFailed   bool
}

// shared is the result of work that several calls wait for.
type shared[T any] struct {
	done   chan struct{}
	result T
}

func share[T any](work func() T) *shared[T] {
	s := &shared[T]{done: make(chan struct{})}
	go func() {
		defer close(s.done)
		s.result = work()
	}()
	return s
}

// New checks the settings, which must have an endpoint. It opens no connection.
func New(settings Settings) (*Nodes, error) {
	n := &Nodes{settings: settings, comparisons: map[*Node]*shared[*Node]{}}
	for _, text := range settings.Endpoints {
		address, err := parseEndpoint(text, "http")
		if err != nil {
			return nil, err
		}
		if find(n.configured, address) == nil {
			n.configured = append(n.configured, &Node{Address: address, nodes: n})
		}
	}
	for _, node := range n.configured {
		_, err := node.key()
		if err == nil && node.isEncrypted() && n.trust == nil {
			n.trust, err = settings.trust()
		}
		if err != nil {
			return nil, err
		}
	}
	n.all, n.preferred = n.configured, n.configured[0]
	n.ctx, n.close = context.WithCancel(context.Background())
	return n, nil
}

func find(nodes []*Node, address string) *Node {
	for _, node := range nodes {
		if node.Address == address {
			return node
		}
	}
	return nil
}

// Close ends all calls, and closes the connections.
func (n *Nodes) Close() {
	n.close()
	for _, node := range n.All() {
		node.Disconnect()
	}
}

// HasCredentials reports whether calls carry a key or a certificate.
func (n *Nodes) HasCredentials() bool {
	return n.settings.Key != "" || n.settings.KeyFile != "" || n.trust != nil && n.trust.identity != nil
}

// All returns the nodes in the order of preference.
func (n *Nodes) All() []*Node {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.all
}

// Region returns the region whose nodes are preferred, or an empty text.
func (n *Nodes) Region() string { return n.settings.Region }

// Nearest returns the nodes of the region that serve, or else all.
func (n *Nodes) Nearest() []*Node {
	n.mu.Lock()
	defer n.mu.Unlock()
	if len(n.near) > 0 {
		return n.near
	}
	return n.all
}

// NearestAt returns the node among the nearest that has an address as nodes tell it, or nil.
func (n *Nodes) NearestAt(text string) *Node {
	address, _ := n.addressOf(text)
	return find(n.Nearest(), address)
}

// addressOf adds the scheme, which nodes don't tell.
func (n *Nodes) addressOf(text string) (string, error) {
	scheme, _, _ := strings.Cut(n.configured[0].Address, ":")
	if _, authority, ok := strings.Cut(text, "://"); ok {
		text = authority
	}
	return parseEndpoint(text, scheme)
}

// first returns the node to ask first: the one that answered last, unless nearer ones are known.
func (n *Nodes) first() *Node {
	nearest := n.Nearest()
	n.mu.Lock()
	defer n.mu.Unlock()
	if slices.Contains(nearest, n.preferred) {
		return n.preferred
	}
	return nearest[0]
}

func (n *Nodes) prefer(node *Node) {
	node.noteAnswer()
	n.moveOn(node)
}

// moveOn lets the next call begin with this node.
func (n *Nodes) moveOn(node *Node) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.preferred = node
}

// NoteFailure lets the nodes of the region be learned again soon.
func (n *Nodes) NoteFailure() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.hasFailed = true
}

func (n *Nodes) learnCluster(id string) {
	if id != "" {
		n.clusterID.CompareAndSwap(nil, &id)
	}
}

// Prepare must come before each call. The first time, it checks the endpoints and chooses a node that serves.
func (n *Nodes) Prepare(ctx context.Context) error {
	n.mu.Lock()
	if n.preparation == nil {
		n.preparation = share(func() error {
			err := n.checkEndpoints()
			if err != nil {
				n.mu.Lock()
				defer n.mu.Unlock()
				n.preparation = nil
			} else if n.mustLearn() {
				n.learn()
			}
			return err
		})
	}
	preparation := n.preparation
	n.mu.Unlock()
	select {
	case <-preparation.done:
	case <-ctx.Done():
		return ctx.Err()
	}
	if preparation.result == nil {
		n.Refresh()
	}
	return preparation.result
}

// Refresh learns the nodes of the region in the background, if it is time.
func (n *Nodes) Refresh() {
	if n.mustLearn() {
		go n.learn()
	}
}

// checkEndpoints looks for a node that was started on an empty folder, and so has a cluster of its own.
// Work that is sent there would be lost.
func (n *Nodes) checkEndpoints() error {
	if len(n.configured) == 1 {
		return nil
	}
	ctx, cancel := context.WithCancel(n.ctx)
	defer cancel()
	late := time.AfterFunc(answerTime, cancel)
	defer late.Stop()
	hurry := sync.OnceFunc(func() { late.Reset(othersTime) })
	answers := make([]health, len(n.configured))
	var asking sync.WaitGroup
	for i, node := range n.configured {
		asking.Go(func() {
			if answers[i] = node.check(ctx, answerTime, true); answers[i].answered {
				hurry()
			}
		})
	}
	asking.Wait()
	var ids, which []string
	for i, answer := range answers {
		if answer.clusterID != "" {
			ids = append(ids, answer.clusterID)
			which = append(which, fmt.Sprintf("%s to cluster %s", n.configured[i].Address, answer.clusterID))
		}
	}
	if ids = slices.Compact(ids); len(ids) > 1 {
		message := "the endpoints belong to different clusters, so nothing was sent: " + strings.Join(which, "; ") +
			". Correct the endpoints. If a node was started on an empty data folder without --join, it has made a cluster of its own: stop it"
		return &APIError{Code: codes.FailedPrecondition, Reason: "TWO_CLUSTERS", Message: message}
	} else if len(ids) == 1 {
		n.learnCluster(ids[0])
	}
	if i := slices.IndexFunc(answers, func(h health) bool { return h.serves }); i >= 0 {
		n.prefer(n.configured[i])
	}
	return nil
}

func (n *Nodes) mustLearn() bool {
	if n.settings.Region == "" {
		return false
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if age := time.Since(n.learnedAt); age < learnAfterFailure || !n.hasFailed && age < learnEvery {
		return false
	}
	n.learnedAt, n.hasFailed = time.Now(), false
	return true
}

func (n *Nodes) learn() {
	before := n.All()
	listed := firstResult(n.ctx, before, headStart, func(ctx context.Context, node *Node) *quorusv1.ListNodesResponse {
		ctx, cancel := context.WithTimeout(ctx, answerTime)
		defer cancel()
		var reply quorusv1.ListNodesResponse
		if node.invoke(ctx, quorusv1.ClusterService_ListNodes_FullMethodName, &quorusv1.ListNodesRequest{}, &reply) != nil || len(reply.Nodes) == 0 {
			return nil
		}
		return &reply
	})
	if listed == nil {
		return
	}
	var found, near []*Node
	var checking sync.WaitGroup
	var mu sync.Mutex
	for _, one := range listed.Nodes {
		address, err := n.addressOf(one.Address)
		if err != nil {
			continue
		}
		node := find(before, address)
		if node == nil {
			node = &Node{Address: address, nodes: n}
		}
		found = append(found, node)
		isLeaving := one.State == quorusv1.NodeState_NODE_STATE_DRAINED || one.State == quorusv1.NodeState_NODE_STATE_REMOVING
		if one.Answers && !isLeaving && one.Labels["region"] == n.settings.Region {
			checking.Go(func() {
				if node.Serves(n.ctx) {
					mu.Lock()
					defer mu.Unlock()
					near = append(near, node)
				}
			})
		}
	}
	checking.Wait()
	// The clients of a region spread over its nodes.
	rand.Shuffle(len(near), func(i, j int) { near[i], near[j] = near[j], near[i] })
	var all []*Node
	for _, node := range slices.Concat(near, n.configured, found) {
		if !slices.Contains(all, node) {
			all = append(all, node)
		}
	}
	n.mu.Lock()
	before, n.all, n.near = n.all, all, near
	n.mu.Unlock()
	for _, node := range slices.Concat(before, found) {
		if !slices.Contains(all, node) || n.ctx.Err() != nil {
			node.Disconnect()
		}
	}
}

// otherThan returns another node that serves, if silent does not say within silenceTime that it does.
// A frozen node accepts connections and requests, so only this comparison shows it. Calls share one comparison.
func (n *Nodes) otherThan(ctx context.Context, silent *Node) *Node {
	n.mu.Lock()
	comparison := n.comparisons[silent]
	if comparison == nil {
		others := slices.DeleteFunc(slices.Clone(n.all), func(node *Node) bool { return node == silent })
		comparison = share(func() *Node {
			began := time.Now()
			first := firstResult(n.ctx, slices.Insert(others, 0, silent), silenceTime, func(ctx context.Context, node *Node) *Node {
				if !node.check(ctx, silenceTime+answerTime, false).serves {
					return nil
				}
				node.noteAnswer()
				return node
			})
			n.mu.Lock()
			defer n.mu.Unlock()
			delete(n.comparisons, silent)
			// A node that answers other calls is only busy, and any other one would forward the call to it.
			if first == silent || silent.hasAnsweredSince(began) {
				return nil
			}
			return first
		})
		n.comparisons[silent] = comparison
	}
	n.mu.Unlock()
	select {
	case <-comparison.done:
		return comparison.result
	case <-ctx.Done():
		return nil
	}
}

// firstResult asks one node shortly after the other, the second one after lead. It returns the first result, or nil.
func firstResult[T any](ctx context.Context, order []*Node, lead time.Duration, ask func(context.Context, *Node) *T) *T {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	results := make(chan *T, len(order))
	for place, node := range order {
		go func() {
			if place > 0 && !Sleep(ctx, lead+time.Duration(place-1)*headStart) {
				results <- nil
				return
			}
			results <- ask(ctx, node)
		}()
	}
	for range order {
		if result := <-results; result != nil {
			return result
		}
	}
	return nil
}

// Sleep waits, and reports whether ctx is still alive.
func Sleep(ctx context.Context, pause time.Duration) bool {
	if pause > 0 {
		select {
		case <-time.After(pause):
		case <-ctx.Done():
		}
	}
	return ctx.Err() == nil
}
