package quorus

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"iter"
	"maps"
	"path"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"quorus.invalid/go/internal/conn"
	"quorus.invalid/go/internal/payload"
	"quorus.invalid/go/quorusv1"
)

// A Client applies workflows, and starts and follows runs. It is safe for concurrent use.
//
// If a node does not answer, a call is repeated on the next one with the same request id, for [Config.Timeout].
// A call that ends with its context may have taken effect all the same.
type Client struct {
	*cluster
	timeout   time.Duration
	principal *quorusv1.Principal
	// applied has the version of each function whose workflow a start has applied, or 0 if the key may not do that.
	applied sync.Map

	mu sync.Mutex
	// revision is that of the last Apply. Starts pass it, so that any node knows that version.
	revision uint64
}

// NewClient checks the configuration. Connections open when they are needed.
func NewClient(config Config) (*Client, error) {
	if config.Timeout < 0 {
		return nil, invalidConfig("the timeout is negative")
	}
	cluster, err := config.resolve()
	if err != nil {
		return nil, err
	}
	c := &Client{cluster: cluster, timeout: cmp.Or(config.Timeout, 30*time.Second)}
	if config.Subject != "" || len(config.Roles) > 0 {
		c.principal = &quorusv1.Principal{Subject: config.Subject, Roles: slices.Clone(config.Roles)}
	}
	return c, nil
}

// Close closes the connections. Calls and watches that have not ended fail with [ErrClosed].
func (c *Client) Close() error {
	c.nodes.Close()
	return nil
}

// Namespace returns the namespace of the client.
func (c *Client) Namespace() string { return c.namespace }

// call is only for requests that are safe to repeat.
func (c *Client) call(ctx context.Context, method string, request, reply proto.Message) error {
	return c.nodes.Call(ctx, method, request, reply, conn.Limits{Timeout: c.timeout, Idempotent: true})
}

var _ grpc.ClientConnInterface = (*Client)(nil)

type idempotent struct{ grpc.EmptyCallOption }

// Idempotent is an option for the stubs of [quorusv1]. It says that the call is safe to repeat on another node.
func Idempotent() grpc.CallOption { return idempotent{} }

// Invoke makes the client a connection for the stubs of [quorusv1], which reach all other methods of the API.
// A request is sent as it is: nothing is filled in or encrypted. A try that may have taken effect is repeated
// only with [Idempotent], or if the name of the method begins with Get or List.
func (c *Client) Invoke(ctx context.Context, method string, args, reply any, options ...grpc.CallOption) error {
	request, isRequest := args.(proto.Message)
	answer, isAnswer := reply.(proto.Message)
	if !isRequest || !isAnswer {
		return fmt.Errorf("%w: %T and %T must be messages of the API", ErrInvalidValue, args, reply)
	}
	name := path.Base(method)
	isSafe := strings.HasPrefix(name, "Get") || strings.HasPrefix(name, "List") ||
		slices.ContainsFunc(options, func(o grpc.CallOption) bool { _, ok := o.(idempotent); return ok })
	return c.nodes.Call(ctx, method, request, answer, conn.Limits{Timeout: c.timeout, Idempotent: isSafe}, options...)
}

// NewStream refuses the streaming methods of the stubs, because it could not continue them on another node.
// Use [Run.Watch] or a [Worker].
func (c *Client) NewStream(_ context.Context, _ *grpc.StreamDesc, method string, _ ...grpc.CallOption) (grpc.ClientStream, error) {
	return nil, fmt.Errorf("%s is a stream, which needs a connection to one node: %w", method, errors.ErrUnsupported)
}

// Applied is the result of [Client.Apply].
type Applied struct {
	Namespace string
	Name      string
	Version   uint64
	// Digest is the SHA-256 of the definition.
	Digest string
	// Changed is false if the latest version had this content already.
	Changed bool
	// Warnings has what is legal, but deserves a look.
	Warnings []Violation
}

// Apply makes a new version of a workflow, unless the latest has the same content.
// The definition is YAML or JSON. One that names no namespace gets that of the client.
//
// If it is not valid, the [APIError] has the reason INVALID_WORKFLOW, and all mistakes as its violations.
func (c *Client) Apply(ctx context.Context, definition []byte) (*Applied, error) {
	return c.apply(ctx, definition, deploy)
}

// applyMode says why a definition is applied.
type applyMode int

const (
	deploy applyMode = iota
	// startFunction reverts no deploy.
	startFunction
	// startVariant also leaves the latest version as it is.
	startVariant
	// startRepairable does that for the children of the function, too.
	startRepairable
)

func (c *Client) apply(ctx context.Context, definition []byte, mode applyMode) (*Applied, error) {
	source := &quorusv1.Source{Text: string(definition)}
	request := &quorusv1.ApplyWorkflowRequest{
		Definition: &quorusv1.ApplyWorkflowRequest_Source{Source: source}, Namespace: c.namespace, Principal: c.principal,
		ReuseVersion: mode != deploy, KeepLatest: mode >= startVariant,
	}
	var reply quorusv1.ApplyWorkflowResponse
	if err := c.call(ctx, quorusv1.WorkflowService_ApplyWorkflow_FullMethodName, request, &reply); err != nil {
		return nil, c.withAllMistakes(ctx, source, err)
	}
	c.mu.Lock()
	c.revision = max(c.revision, reply.Revision)
	c.mu.Unlock()
	metadata := reply.Workflow.GetWorkflow().GetMetadata()
	return &Applied{
		Namespace: cmp.Or(metadata.GetNamespace(), "default"), Name: metadata.GetName(), Version: reply.Workflow.GetVersion(),
		Digest: reply.Workflow.GetDigest(), Changed: reply.Changed, Warnings: violationsOf(reply.Warnings),
	}, nil
}

// withAllMistakes asks for the plan of an invalid workflow, because an error has room for only a few mistakes.
func (c *Client) withAllMistakes(ctx context.Context, source *quorusv1.Source, err error) error {
	failure, ok := errors.AsType[*APIError](err)
	if !ok || failure.Reason != "INVALID_WORKFLOW" {
		return err
	}
	request := &quorusv1.PlanWorkflowRequest{Definition: &quorusv1.PlanWorkflowRequest_Source{Source: source}, Namespace: c.namespace}
	var plan quorusv1.PlanWorkflowResponse
	if c.call(ctx, quorusv1.WorkflowService_PlanWorkflow_FullMethodName, request, &plan) == nil {
		if all := violationsOf(slices.DeleteFunc(plan.Problems, (*quorusv1.Problem).GetWarning)); len(all) >= len(failure.Violations) {
			failure.Violations = all
		}
	}
	if len(failure.Violations) > 0 {
		failure.Message = "the workflow is not valid:"
		for _, v := range failure.Violations {
			failure.Message += "\n  " + joinTexts(v.Field, v.Description)
		}
	}
	return failure
}

func violationsOf(problems []*quorusv1.Problem) []Violation {
	var all []Violation
	for _, p := range problems {
		text := p.Message
		if p.Line > 0 {
			text = fmt.Sprintf("%d:%d: %s", p.Line, p.Column, text)
		}
		if p.Hint != "" {
			text += " (" + p.Hint + ")"
		}
		all = append(all, Violation{Field: p.Path, Reason: p.Code, Description: text})
	}
	return all
}

// A StartOption is an option of [Client.Start].
type StartOption func(*quorusv1.StartRunRequest)

// WithRunID chooses the id of the run. By default, it is derived from the request id.
func WithRunID(id string) StartOption { return func(r *quorusv1.StartRunRequest) { r.RunId = id } }

// WithRequestID makes a start safe to repeat: a start with the same id returns the same run, for 7 days.
// By default, only the tries of one call share an id.
func WithRequestID(id string) StartOption {
	return func(r *quorusv1.StartRunRequest) { r.RequestId = id }
}

// WithLabels adds labels to those of the workflow.
func WithLabels(labels map[string]string) StartOption {
	return func(r *quorusv1.StartRunRequest) { maps.Copy(r.Labels, labels) }
}

// WithVersion chooses a version of the workflow in place of the latest.
func WithVersion(version uint64) StartOption {
	return func(r *quorusv1.StartRunRequest) { r.WorkflowVersion = version }
}

// WithExpectedBy sets the time by which the run should be done.
func WithExpectedBy(t time.Time) StartOption {
	return func(r *quorusv1.StartRunRequest) { r.ExpectedBy = timestamppb.New(t) }
}

// WithTrace sets the W3C trace context, which the tasks of the run get.
func WithTrace(traceparent, tracestate string) StartOption {
	return func(r *quorusv1.StartRunRequest) { r.Traceparent, r.Tracestate = traceparent, tracestate }
}

// A ConflictPolicy says what a start does if a run with its id is active.
type ConflictPolicy int32

// The policies of [OnConflict].
const (
	ConflictReject            = ConflictPolicy(quorusv1.ConflictPolicy_CONFLICT_POLICY_REJECT)
	ConflictUseExisting       = ConflictPolicy(quorusv1.ConflictPolicy_CONFLICT_POLICY_USE_EXISTING)
	ConflictTerminateExisting = ConflictPolicy(quorusv1.ConflictPolicy_CONFLICT_POLICY_TERMINATE_EXISTING)
	ConflictCancelExisting    = ConflictPolicy(quorusv1.ConflictPolicy_CONFLICT_POLICY_CANCEL_EXISTING)
)

// OnConflict says what happens if a run with this id is active. By default, the start fails with [ErrAlreadyExists].
func OnConflict(policy ConflictPolicy) StartOption {
	return func(r *quorusv1.StartRunRequest) { r.OnConflict = quorusv1.ConflictPolicy(policy) }
}

// A ReusePolicy says what a start does if a run with its id has ended.
type ReusePolicy int32

// The policies of [OnReuse].
const (
	ReuseAllow         = ReusePolicy(quorusv1.ReusePolicy_REUSE_POLICY_ALLOW)
	ReuseAllowIfFailed = ReusePolicy(quorusv1.ReusePolicy_REUSE_POLICY_ALLOW_IF_FAILED)
	ReuseReject        = ReusePolicy(quorusv1.ReusePolicy_REUSE_POLICY_REJECT)
)

// OnReuse says what happens if a run with this id has ended. By default, a new run starts.
func OnReuse(policy ReusePolicy) StartOption {
	return func(r *quorusv1.StartRunRequest) { r.OnReuse = quorusv1.ReusePolicy(policy) }
}

// Start starts a run of an applied workflow. A nil input means none.
// After [ErrUnavailable], the run may have started: repeat the start with the same [WithRequestID].
func (c *Client) Start(ctx context.Context, workflow string, input any, options ...StartOption) (*Run, error) {
	request, err := c.startRequest(workflow, input, options)
	if err != nil {
		return nil, err
	}
	var reply quorusv1.StartRunResponse
	if err := c.call(ctx, quorusv1.RunService_StartRun_FullMethodName, request, &reply); err != nil {
		return nil, err
	}
	return &Run{client: c, id: reply.Run.GetRunId(), uid: reply.Run.GetRunUid()}, nil
}

// A StartSignal is the signal of [Client.SignalWithStart].
type StartSignal struct {
	Name string
	// Value may be nil.
	Value any
	// ID makes the call safe to repeat, as in [Run.SignalOnce]. Default: the id of the request.
	ID string
}

// SignalWithStart signals the run with this id. If no such run is open, it starts one first, in the same decision.
// The error is [ErrAlreadyExists] if the open run has another workflow.
func (c *Client) SignalWithStart(ctx context.Context, workflow, runID string, input any, signal StartSignal, options ...StartOption) (*Run, error) {
	start, err := c.startRequest(workflow, input, options)
	if err != nil {
		return nil, err
	}
	start.RunId = runID
	request := &quorusv1.SignalWithStartRunRequest{Start: start, Name: signal.Name, SignalId: cmp.Or(signal.ID, start.RequestId)}
	if request.Payload, err = c.payload(signal.Value, request.SignalId); err != nil {
		return nil, err
	}
	// A node signals any open run with the id.
	switch found, err := c.Run(runID).read(ctx, "", ""); {
	case errors.Is(err, ErrNotFound):
	case err != nil:
		return nil, err
	case found.EndedAt == nil && found.Workflow != workflow:
		return nil, otherWorkflow(found, workflow, "the signal was not sent")
	}
	var reply quorusv1.SignalWithStartRunResponse
	if err := c.call(ctx, quorusv1.LifecycleService_SignalWithStartRun_FullMethodName, request, &reply); err != nil {
		return nil, err
	}
	if reply.Run.GetWorkflow() != workflow {
		return nil, otherWorkflow(reply.Run, workflow, "it has begun during this call, and has got the signal")
	}
	return &Run{client: c, id: reply.Run.GetRunId(), uid: reply.Run.GetRunUid()}, nil
}

func otherWorkflow(run *quorusv1.Run, expected, effect string) error {
	message := fmt.Sprintf("run `%s` belongs to the workflow `%s`, not to `%s`; %s. Use another id", run.GetRunId(), run.GetWorkflow(), expected, effect)
	return &APIError{Code: codes.AlreadyExists, Reason: "RUN_OF_OTHER_WORKFLOW", Message: message}
}

func (c *Client) startRequest(workflow string, input any, options []StartOption) (*quorusv1.StartRunRequest, error) {
	c.mu.Lock()
	request := &quorusv1.StartRunRequest{
		Namespace: c.namespace, Workflow: workflow, Labels: map[string]string{}, MinRevision: c.revision, Principal: c.principal, SummaryOnly: true,
	}
	c.mu.Unlock()
	for _, option := range options {
		option(request)
	}
	if request.RequestId == "" {
		request.RequestId = newID()
	}
	var err error
	request.Input, err = c.payload(input, request.RequestId)
	return request, err
}

func newID() string { return strings.ToLower(rand.Text()) }

// payload encrypts with the id of the request, so that a repetition is the same request.
func (c *Client) payload(value any, requestID string) (*quorusv1.Payload, error) {
	if value == nil {
		return nil, nil
	}
	encoded, err := payload.Encode(value)
	return c.keys.Encrypt(encoded, requestID), err
}

// Run returns a handle of the run with this id. It makes no call.
func (c *Client) Run(id string) *Run { return &Run{client: c, id: id} }

// Runs lists runs, newest first, without their values and steps. An error ends the list.
// The filter is that of `quorus runs list`, such as "status=failed started>2h", and may be empty.
func (c *Client) Runs(ctx context.Context, filter string) iter.Seq2[*RunInfo, error] {
	return func(yield func(*RunInfo, error) bool) {
		request := &quorusv1.ListRunsRequest{Namespace: c.namespace, Filter: filter}
		for {
			var page quorusv1.ListRunsResponse
			if err := c.call(ctx, quorusv1.RunService_ListRuns_FullMethodName, request, &page); err != nil {
				yield(nil, err)
				return
			}
			for _, run := range page.Runs {
				if info, err := c.runInfo(ctx, run); !yield(info, err) || err != nil {
					return
				}
			}
			if request.PageToken = page.NextPageToken; request.PageToken == "" {
				return
			}
		}
	}
}
