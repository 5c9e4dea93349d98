import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.File;
import java.lang.reflect.Proxy;
import java.nio.ByteBuffer;
import java.util.Arrays;
import java.util.HexFormat;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.TreeMap;
import java.util.TreeSet;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.config.AbstractConfig;
import org.apache.kafka.common.config.ConfigDef;
import org.apache.kafka.common.message.*;
import org.apache.kafka.common.metadata.PartitionRecord;
import org.apache.kafka.common.metadata.TopicRecord;
import org.apache.kafka.common.protocol.Message;
import org.apache.kafka.common.protocol.MessageUtil;
import org.apache.kafka.common.record.internal.ControlRecordType;
import org.apache.kafka.common.record.internal.FileRecords;
import org.apache.kafka.common.record.internal.Record;
import org.apache.kafka.common.record.internal.RecordBatch;
import org.apache.kafka.common.requests.TransactionResult;
import org.apache.kafka.common.utils.Time;
import org.apache.kafka.common.utils.internals.LogContext;
import org.apache.kafka.coordinator.common.runtime.*;
import org.apache.kafka.coordinator.group.*;
import org.apache.kafka.coordinator.group.metrics.GroupCoordinatorMetrics;
import org.apache.kafka.coordinator.group.modern.share.ShareGroupConfig;
import org.apache.kafka.coordinator.share.*;
import org.apache.kafka.coordinator.share.metrics.ShareCoordinatorMetrics;
import org.apache.kafka.image.MetadataDelta;
import org.apache.kafka.image.MetadataImage;
import org.apache.kafka.image.MetadataProvenance;
import org.apache.kafka.timeline.SnapshotRegistry;

/**
 * Loads the internal topics into Kafka's own coordinators, without a broker: Load TOPIC TOPIC_ID DIRECTORY...
 *
 * <p>Each record must be byte for byte what Kafka's serializer writes for it. Prints a line of JSON for each directory, with
 * the coordinators' responses in hexadecimal.
 */
public class Load {
    static final long LATEST = SnapshotRegistry.LATEST_EPOCH;

    final Map<String, String> responses = new TreeMap<>();
    final Map<String, Set<Short>> types = new TreeMap<>();
    int records;

    public static void main(String[] arguments) throws Exception {
        Uuid topicId = Uuid.fromString(arguments[1]);
        for (String directory : Arrays.copyOfRange(arguments, 2, arguments.length)) {
            Load load = new Load();
            load.run(new File(directory), image(arguments[0], topicId), topicId);
            System.out.println(new ObjectMapper().writeValueAsString(
                Map.of("responses", load.responses, "types", load.types, "records", load.records)));
        }
        Runtime.getRuntime().halt(0);
    }

    static CoordinatorMetadataImage image(String topic, Uuid id) {
        MetadataDelta delta = new MetadataDelta.Builder().setImage(MetadataImage.EMPTY).build();
        delta.replay(new TopicRecord().setName(topic).setTopicId(id));
        delta.replay(new PartitionRecord().setTopicId(id).setPartitionId(0));
        return new KRaftCoordinatorMetadataImage(delta.apply(MetadataProvenance.EMPTY));
    }

    /** A timer or executor that does nothing. */
    @SuppressWarnings("unchecked")
    static <T> T idle(Class<? super T> type) {
        return (T) Proxy.newProxyInstance(type.getClassLoader(), new Class<?>[] {type},
            (proxy, method, arguments) -> method.getReturnType() == boolean.class ? false : null);
    }

    static AbstractConfig defaults() {
        ConfigDef all = new ConfigDef();
        for (ConfigDef part : List.of(GroupCoordinatorConfig.CONFIG_DEF, ShareGroupConfig.CONFIG_DEF, ShareCoordinatorConfig.CONFIG_DEF)) {
            part.configKeys().values().forEach(all::define);
        }
        return new AbstractConfig(all, Map.of(), false);
    }

    static <S extends CoordinatorShard<CoordinatorRecord>> S build(CoordinatorShardBuilder<S, CoordinatorRecord> builder,
            CoordinatorMetrics metrics) {
        return builder.withSnapshotRegistry(new SnapshotRegistry(new LogContext())).withTime(Time.SYSTEM)
            .withTimer(idle(CoordinatorTimer.class)).withExecutor(idle(CoordinatorExecutor.class))
            .withCoordinatorMetrics(metrics).withTopicPartition(new TopicPartition("internal", 0)).build();
    }

    void run(File directory, CoordinatorMetadataImage image, Uuid topicId) throws Exception {
        var config = new GroupCoordinatorConfig(defaults());
        var groups = build(new GroupCoordinatorShard.Builder(config, new GroupConfigManager(config, new ShareGroupConfig(defaults())))
            .withAuthorizerPlugin(Optional.empty()), new GroupCoordinatorMetrics());
        var shares = build(new ShareCoordinatorShard.Builder(new ShareCoordinatorConfig(defaults())), new ShareCoordinatorMetrics());
        replay(directory, "__consumer_offsets", new GroupCoordinatorRecordSerde(), groups);
        replay(directory, "__share_group_state", new ShareCoordinatorRecordSerde(), shares);
        groups.onLoaded(image);
        shares.onLoaded(image);
        describe(groups);
        for (String group : names(groups, "share")) {
            var partition = new ReadShareGroupStateRequestData.PartitionData();
            var topic = new ReadShareGroupStateRequestData.ReadStateData().setTopicId(topicId).setPartitions(List.of(partition));
            var request = new ReadShareGroupStateRequestData().setGroupId(group).setTopics(List.of(topic));
            respond("ReadShareGroupState " + group, 0, shares.readStateAndMaybeUpdateLeaderEpoch(request).response());
        }
    }

    void replay(File directory, String topic, CoordinatorRecordSerde serde, CoordinatorShard<CoordinatorRecord> shard) throws Exception {
        File[] segments = new File(directory, topic + "-0").listFiles((parent, name) -> name.endsWith(".log"));
        Arrays.sort(segments);
        for (File segment : segments) {
            for (RecordBatch batch : FileRecords.open(segment, false).batches()) {
                batch.ensureValid();
                for (Record record : batch) {
                    if (batch.isControlBatch()) {
                        boolean commits = ControlRecordType.parse(record.key()) == ControlRecordType.COMMIT;
                        shard.replayEndTransactionMarker(batch.producerId(), batch.producerEpoch(), TransactionResult.forId(commits));
                    } else {
                        shard.replay(record.offset(), batch.producerId(), batch.producerEpoch(), parse(topic, serde, record));
                    }
                }
            }
        }
    }

    CoordinatorRecord parse(String topic, CoordinatorRecordSerde serde, Record record) {
        CoordinatorRecord parsed = serde.deserialize(record.key(), record.value());
        byte[] value = serde.serializeValue(parsed);
        if (!record.key().equals(ByteBuffer.wrap(serde.serializeKey(parsed)))
                || value != null && !record.value().equals(ByteBuffer.wrap(value))) {
            throw new IllegalStateException("Kafka writes other bytes for offset " + record.offset() + " of " + topic + ": " + parsed);
        }
        types.computeIfAbsent(topic, name -> new TreeSet<>()).add(parsed.key().apiKey());
        records++;
        return parsed;
    }

    static List<String> names(GroupCoordinatorShard groups, String type) {
        return groups.listGroups(List.of(), List.of(type), LATEST).stream().map(group -> group.groupId()).toList();
    }

    void describe(GroupCoordinatorShard groups) {
        List<String> consumers = names(groups, "consumer");
        respond("ListGroups", 5, new ListGroupsResponseData().setGroups(groups.listGroups(List.of(), List.of(), LATEST)));
        respond("ConsumerGroupDescribe", 1,
            new ConsumerGroupDescribeResponseData().setGroups(groups.consumerGroupDescribe(consumers, LATEST)));
        respond("ShareGroupDescribe", 1,
            new ShareGroupDescribeResponseData().setGroups(groups.shareGroupDescribe(names(groups, "share"), LATEST)));
        respond("OffsetFetch", 9, new OffsetFetchResponseData().setGroups(consumers.stream().map(group -> groups.fetchOffsets(
            new OffsetFetchRequestData.OffsetFetchRequestGroup().setGroupId(group).setTopics(null), LATEST)).toList()));
    }

    void respond(String name, int version, Message response) {
        ByteBuffer bytes = MessageUtil.toByteBufferAccessor(response, (short) version).buffer();
        responses.put(name, HexFormat.of().formatHex(MessageUtil.byteBufferToArray(bytes)));
    }
}
