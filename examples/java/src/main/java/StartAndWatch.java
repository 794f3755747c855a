import com.google.protobuf.ByteString;
import io.grpc.ChannelCredentials;
import io.grpc.Grpc;
import io.grpc.InsecureChannelCredentials;
import io.grpc.Metadata;
import io.grpc.Status;
import io.grpc.StatusRuntimeException;
import io.grpc.TlsChannelCredentials;
import io.grpc.stub.MetadataUtils;
import java.io.File;
import java.io.IOException;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.List;
import java.util.Set;
import java.util.concurrent.TimeUnit;
import java.util.function.Function;
import quorus.v1.Common.Payload;
import quorus.v1.Common.Run;
import quorus.v1.Common.RunStatus;
import quorus.v1.Run.StartRunRequest;
import quorus.v1.Run.WatchRunRequest;
import quorus.v1.RunServiceGrpc;
import quorus.v1.RunServiceGrpc.RunServiceBlockingStub;

/** Starts a run, and prints its events until it has ended. Reads QUORUS_ENDPOINTS, QUORUS_CA_FILE and QUORUS_KEY. */
public final class StartAndWatch {
  private static final Set<Status.Code> REPEATED =
      Set.of(Status.Code.UNAVAILABLE, Status.Code.DEADLINE_EXCEEDED, Status.Code.INTERNAL, Status.Code.UNKNOWN, Status.Code.CANCELLED);
  private static final Set<RunStatus> ENDED =
      Set.of(RunStatus.RUN_STATUS_SUCCEEDED, RunStatus.RUN_STATUS_FAILED, RunStatus.RUN_STATUS_CANCELLED, RunStatus.RUN_STATUS_TERMINATED);
  /** The program gives up after this time without an answer. */
  private static final Duration PATIENCE = Duration.ofMinutes(1);

  private final List<RunServiceBlockingStub> nodes = new ArrayList<>();
  private int current;
  private Instant answeredAt = Instant.now();

  static void main(String[] arguments) throws IOException, InterruptedException {
    if (arguments.length != 3) {
      System.err.println("usage: java -jar start-and-watch.jar WORKFLOW RUN_ID INPUT_JSON");
      System.exit(2);
    }
    var client = new StartAndWatch(System.getenv().getOrDefault("QUORUS_ENDPOINTS", "127.0.0.1:7401"));
    Run ended = client.watch(client.start(arguments[0], arguments[1], arguments[2]));
    IO.println(ended.getStatus());
    System.exit(ended.getStatus() == RunStatus.RUN_STATUS_SUCCEEDED ? 0 : 3);
  }

  private StartAndWatch(String endpoints) throws IOException {
    String authority = System.getenv("QUORUS_CA_FILE");
    ChannelCredentials credentials =
        authority == null ? InsecureChannelCredentials.create() : TlsChannelCredentials.newBuilder().trustManager(new File(authority)).build();
    var headers = new Metadata();
    if (System.getenv("QUORUS_KEY") != null) {
      headers.put(Metadata.Key.of("authorization", Metadata.ASCII_STRING_MARSHALLER), "Bearer " + System.getenv("QUORUS_KEY"));
    }
    for (String endpoint : endpoints.split(",")) {
      // Pings find a node that is frozen or cut off.
      var channel = Grpc.newChannelBuilder(endpoint.replaceFirst("^https?://", ""), credentials).keepAliveTime(30, TimeUnit.SECONDS).build();
      nodes.add(RunServiceGrpc.newBlockingStub(channel).withInterceptors(MetadataUtils.newAttachHeadersInterceptor(headers)));
    }
  }

  private Run start(String workflow, String runId, String input) throws InterruptedException {
    // With the same request id, a repeated start finds the run of the first one.
    var request = StartRunRequest.newBuilder().setWorkflow(workflow).setRunId(runId).setRequestId(runId);
    request.setInput(Payload.newBuilder().setData(ByteString.copyFromUtf8(input)));
    return repeat(node -> node.withDeadlineAfter(10, TimeUnit.SECONDS).startRun(request.build()).getRun());
  }

  private Run watch(Run run) throws InterruptedException {
    var request = WatchRunRequest.newBuilder().setRunId(run.getRunId()).setRunUid(run.getRunUid()).setKeepAlive(true);
    return repeat(node -> {
      for (var parts = node.watchRun(request.build()); parts.hasNext(); ) {
        var part = parts.next();
        answeredAt = Instant.now();
        for (var event : part.getEventsList()) {
          IO.println(event.getSequence() + " " + event.getType() + " " + event.getStep());
          request.setFromSequence(event.getSequence() + 1);
        }
        if (ENDED.contains(part.getRun().getStatus())) {
          return part.getRun();
        }
      }
      throw Status.UNAVAILABLE.withDescription("the stream ended before the run").asRuntimeException();
    });
  }

  /** Makes a call at one node after the other, until one answers. */
  private <T> T repeat(Function<RunServiceBlockingStub, T> call) throws InterruptedException {
    for (; ; current = (current + 1) % nodes.size()) {
      try {
        return call.apply(nodes.get(current));
      } catch (StatusRuntimeException error) {
        if (!REPEATED.contains(error.getStatus().getCode()) || Instant.now().isAfter(answeredAt.plus(PATIENCE))) {
          throw error;
        }
        Thread.sleep(500);
      }
    }
  }
}
