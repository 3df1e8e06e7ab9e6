import java.io.IOException;
import java.io.OutputStream;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicReference;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.hdds.conf.OzoneConfiguration;
import org.apache.hadoop.hdds.protocol.DatanodeDetails;
import org.apache.hadoop.hdds.protocol.datanode.proto.ContainerProtos.ContainerCommandRequestProto;
import org.apache.hadoop.hdds.protocol.datanode.proto.ContainerProtos.Result;
import org.apache.hadoop.hdds.protocol.datanode.proto.ContainerProtos.Type;
import org.apache.hadoop.hdds.scm.XceiverClientFactory;
import org.apache.hadoop.hdds.scm.XceiverClientGrpc;
import org.apache.hadoop.hdds.scm.XceiverClientManager;
import org.apache.hadoop.hdds.scm.XceiverClientReply;
import org.apache.hadoop.hdds.scm.XceiverClientSpi;
import org.apache.hadoop.hdds.scm.pipeline.Pipeline;
import org.apache.hadoop.ozone.client.rpc.RpcClient;
import org.apache.hadoop.ozone.om.helpers.ServiceInfoEx;

/** The jar's writer with a tap on its connections to datanodes. Keys are in /vol/bucket. */
final class Writes {
  private static final AtomicReference<Type> TO_LOSE = new AtomicReference<>();
  private static volatile int entryPort;

  static OutputStream create(Configuration settings, String key) throws IOException {
    var configuration = OzoneConfiguration.of(settings);
    var client = new RpcClient(configuration, null) {
      @Override
      protected XceiverClientFactory createXceiverClientFactory(ServiceInfoEx services) throws IOException {
        return new XceiverClientManager(configuration) {
          @Override
          protected XceiverClientSpi newClient(Pipeline pipeline) {
            return new Tap(pipeline, configuration);
          }
        };
      }
    };
    return client.createFile("vol", "bucket", key, 0, null, false, true);
  }

  /** Replaces the next successful reply to this command with a broken connection. */
  static void loseReply(Type command) {
    TO_LOSE.set(command);
  }

  static boolean hasLostReply() {
    return TO_LOSE.get() == null;
  }

  /** The port of the datanode that has received the last request. */
  static int entryPort() {
    return entryPort;
  }

  private static final class Tap extends XceiverClientGrpc {
    Tap(Pipeline pipeline, OzoneConfiguration configuration) {
      super(pipeline, configuration);
    }

    @Override
    public XceiverClientReply sendCommandAsync(ContainerCommandRequestProto request, DatanodeDetails datanode)
        throws IOException, InterruptedException {
      entryPort = datanode.getStandalonePort().getValue();
      return new XceiverClientReply(super.sendCommandAsync(request, datanode).getResponse().thenCompose(reply ->
          reply.getResult() == Result.SUCCESS && TO_LOSE.compareAndSet(request.getCmdType(), null)
              ? CompletableFuture.failedFuture(new IOException("the reply is lost"))
              : CompletableFuture.completedFuture(reply)));
    }
  }
}
