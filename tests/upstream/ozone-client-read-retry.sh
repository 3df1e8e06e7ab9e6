#!/usr/bin/env bash
# Apache Ozone's Java client returns wrong bytes without an error after a retry. A read first takes the rest of the
# buffered checksum window, and then sends a ReadChunk. If that fails once, BlockInputStream repeats the call at the same
# place of the caller's array, but from the advanced position. All checksums pass.
#
# Expected: the right bytes, or an exception.
# Needs Java 17 and Maven. The probe replaces only the connection to the datanode.
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
dependency() { echo "<dependency><groupId>$1</groupId><artifactId>$2</artifactId><version>$3</version></dependency>"; }
cat > pom.xml <<XML
<project><modelVersion>4.0.0</modelVersion><groupId>probe</groupId><artifactId>probe</artifactId><version>1</version>
<dependencies>
$(dependency org.apache.ozone ozone-filesystem-hadoop3 2.2.0)
$(dependency org.apache.hadoop hadoop-client-api 3.4.3)
$(dependency org.apache.hadoop hadoop-client-runtime 3.4.3)
</dependencies></project>
XML
mvn -q -B org.apache.maven.plugins:maven-dependency-plugin:3.6.1:copy-dependencies -DoutputDirectory=jars
cat > Probe.java <<'JAVA'
package org.apache.hadoop.hdds.scm.storage;

import java.io.IOException;
import java.nio.ByteBuffer;
import org.apache.hadoop.hdds.client.BlockID;
import org.apache.hadoop.hdds.protocol.datanode.proto.ContainerProtos.*;
import org.apache.hadoop.hdds.scm.OzoneClientConfig;

public class Probe {
  static int calls;

  /** Each int of the block is its own offset. Returns the first one of the second read. */
  static int secondRead(int failingCall) throws IOException {
    calls = 0;
    var content = ByteBuffer.allocate(1 << 20);
    while (content.hasRemaining()) content.putInt(content.position());
    var id = new BlockID(1, 1);
    var chunk = ChunkInfo.newBuilder().setChunkName("chunk").setOffset(0).setLen(1 << 20)
        .setChecksumData(ChecksumData.newBuilder().setType(ChecksumType.CRC32).setBytesPerChecksum(16384));
    var stream = new BlockInputStream(id, 1 << 20, null, null, null, new OzoneClientConfig()) {
      protected void checkOpen() {}

      protected BlockData getBlockData() {
        return BlockData.newBuilder().setBlockID(id.getDatanodeBlockIDProtobuf()).addChunks(chunk).build();
      }

      protected ChunkInputStream createChunkInputStream(ChunkInfo info) {
        return new ChunkInputStream(info, id, null, () -> null, true, () -> null) {
          protected ByteBuffer[] readChunk(ChunkInfo part) throws IOException {
            if (++calls == failingCall) throw new IOException("timeout");
            return new ByteBuffer[] {content.slice((int) part.getOffset(), (int) part.getLen())};
          }
        };
      }
    };
    var buffer = new byte[20000];
    stream.read(buffer, 0, 100);
    stream.read(buffer, 0, buffer.length);
    return ByteBuffer.wrap(buffer).getInt();
  }

  public static void main(String[] args) throws IOException {
    int plain = secondRead(0), retried = secondRead(2);
    System.out.println("ozone-filesystem-hadoop3 2.2.0: a read at offset 100");
    System.out.println("expected: the bytes from offset 100");
    System.out.println("seen: from " + plain + " without a fault, from " + retried + " after one failed ReadChunk");
    System.exit(plain == 100 && retried == 16384 ? 0 : 1);
  }
}
JAVA
javac -proc:none -cp 'jars/*' -d . Probe.java
java -cp 'jars/*:.' org.apache.hadoop.hdds.scm.storage.Probe
