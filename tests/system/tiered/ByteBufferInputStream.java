package org.apache.kafka.common.utils;

import java.io.InputStream;
import java.nio.ByteBuffer;

/** The plugin 1.0.0 needs a class of this name, which Kafka 4.4.0 has moved to another package. */
public final class ByteBufferInputStream extends InputStream {
    private final ByteBuffer source;

    public ByteBufferInputStream(ByteBuffer source) {
        this.source = source;
    }

    @Override
    public int available() {
        return source.remaining();
    }

    @Override
    public int read() {
        return available() == 0 ? -1 : Byte.toUnsignedInt(source.get());
    }

    @Override
    public int read(byte[] target, int offset, int length) {
        int count = Math.min(length, available());
        source.get(target, offset, count);
        return count == 0 && length > 0 ? -1 : count;
    }
}
