import java.io.IOException;
import java.util.zip.CRC32C;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.hdds.client.BlockID;
import org.apache.hadoop.hdds.conf.OzoneConfiguration;
import org.apache.hadoop.hdds.protocol.datanode.proto.ContainerProtos.ChunkInfo;
import org.apache.hadoop.hdds.scm.container.common.helpers.StorageContainerException;
import org.apache.hadoop.hdds.scm.storage.ContainerProtocolCalls;
import org.apache.hadoop.ozone.client.rpc.RpcClient;
import org.apache.hadoop.ozone.common.Checksum;
import org.apache.hadoop.ozone.om.helpers.OmKeyLocationInfo;

/** Checksums, and reads that bypass the client's streams. Keys are in /vol/bucket. */
final class Reads {
  static String checksum(FileSystem fs, Path path) throws IOException {
    return fs.getFileChecksum(path).toString();
  }

  static String checksumOf(byte[] content) {
    var crc = new CRC32C();
    crc.update(content);
    return String.format("COMPOSITE-CRC32C:0x%08x", crc.getValue());
  }

  static RpcClient client(String om) throws IOException {
    var configuration = new OzoneConfiguration();
    configuration.set("ozone.om.address", om);
    return new RpcClient(configuration, null);
  }

  static OmKeyLocationInfo firstBlock(RpcClient client, String key) throws IOException {
    return client.getKeyInfo("vol", "bucket", key, false).getLatestVersionLocations().getLocationList().get(0);
  }

  static int tokenBytes(OmKeyLocationInfo location) {
    return location.getToken().getIdentifier().length;
  }

  static int firstPort(OmKeyLocationInfo location) throws IOException {
    return location.getPipeline().getFirstNode().getStandalonePort().getValue();
  }

  /** Reads the start of any block with the token of a location, and returns the result code. */
  static String readWithToken(RpcClient client, OmKeyLocationInfo location, long container, long local, long length)
      throws IOException {
    var datanodes = client.getXceiverClientManager().acquireClientForReadData(location.getPipeline());
    var chunk = ChunkInfo.newBuilder().setChunkName("").setOffset(0).setLen(length)
        .setChecksumData(Checksum.getNoChecksumDataProto()).build();
    var id = new BlockID(container, local).getDatanodeBlockIDProtobuf();
    try {
      var validators = ContainerProtocolCalls.toValidatorList((request, response) -> {});
      ContainerProtocolCalls.readChunk(datanodes, chunk, id, validators, location.getToken());
      return "SUCCESS";
    } catch (StorageContainerException refusal) {
      return refusal.getResult().name();
    }
  }
}
