import java.time.Duration;
import java.util.Collection;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Scanner;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.ConsumerRebalanceListener;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.consumer.SubscriptionPattern;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** Group members of Kafka's Java client, each on a thread. ../agent.py describes the commands and the events. */
public class Agent {
    static final Duration POLL = Duration.ofMillis(200);
    static final Set<String> stopped = ConcurrentHashMap.newKeySet();

    public static void main(String[] arguments) {
        Scanner commands = new Scanner(System.in);
        while (commands.hasNextLine()) {
            String[] words = commands.nextLine().split(" ");
            if (words[0].equals("stop")) {
                stopped.add(words[1]);
            } else {
                new Thread(new Member(words[0], words[1], words[2], words[3], words[4])).start();
            }
        }
        Runtime.getRuntime().halt(0);
    }

    record Member(String role, String name, String bootstrap, String group, String topic)
            implements Runnable, ConsumerRebalanceListener {
        @Override
        public void run() {
            try {
                switch (role) {
                    case "share" -> share();
                    case "transform" -> transform();
                    default -> consume();
                }
                report("closed");
            } catch (Exception error) {
                report("error " + error.toString().replace('\n', ' '));
            }
        }

        void report(String event) {
            System.out.println(name + " " + event);
        }

        @Override
        public void onPartitionsAssigned(Collection<TopicPartition> partitions) {
            partitions.forEach(partition -> report("assigned " + partition));
        }

        @Override
        public void onPartitionsRevoked(Collection<TopicPartition> partitions) {
            partitions.forEach(partition -> report("revoked " + partition));
        }

        Map<String, Object> settings(Map<String, Object> more) {
            Map<String, Object> settings = new HashMap<>(more);
            settings.putAll(Map.of("bootstrap.servers", bootstrap, "group.id", group));
            return settings;
        }

        KafkaConsumer<String, String> subscribe() {
            Map<String, Object> settings = settings(Map.of("auto.offset.reset", "earliest", "enable.auto.commit", false));
            settings.putAll(role.equals("classic") ? Map.of("heartbeat.interval.ms", 300) : Map.of("group.protocol", "consumer"));
            var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
            if (role.equals("regex")) {
                consumer.subscribe(new SubscriptionPattern(topic), this);
            } else {
                consumer.subscribe(List.of(topic), this);
            }
            return consumer;
        }

        void consume() {
            try (var consumer = subscribe()) {
                while (!stopped.contains(name)) {
                    var records = consumer.poll(POLL);
                    if (!records.isEmpty()) {
                        consumer.commitSync();
                        records.forEach(record -> report("record " + record.value()));
                    }
                }
            }
        }

        void transform() {
            Map<String, Object> settings = Map.of("bootstrap.servers", bootstrap, "transactional.id", name);
            try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
                    var consumer = subscribe()) {
                producer.initTransactions();
                while (!stopped.contains(name)) {
                    for (var record : consumer.poll(POLL)) {
                        var next = Map.of(new TopicPartition(topic, record.partition()), new OffsetAndMetadata(record.offset() + 1));
                        producer.beginTransaction();
                        producer.send(new ProducerRecord<>(topic + "-out", "aborted"));
                        producer.flush();
                        producer.abortTransaction();
                        producer.beginTransaction();
                        producer.send(new ProducerRecord<>(topic + "-out", record.value()));
                        producer.sendOffsetsToTransaction(next, consumer.groupMetadata());
                        producer.commitTransaction();
                        report("record " + record.value());
                    }
                }
            }
        }

        void share() {
            Map<String, Object> settings = settings(Map.of("share.acknowledgement.mode", "explicit"));
            Set<String> renewed = new HashSet<>();
            try (var consumer = new KafkaShareConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
                consumer.subscribe(List.of(topic));
                consumer.setAcknowledgementCommitCallback((offsets, error) -> {
                    if (error != null) {
                        report("error " + error);
                    }
                });
                while (!stopped.contains(name)) {
                    consumer.poll(POLL).forEach(record -> consumer.acknowledge(record, decide(record, renewed)));
                    // Client 4.4.0 waits for ever for a renewal if commitSync also goes to a broker without one, which responds last.
                    if (renewed.isEmpty()) {
                        consumer.commitSync();
                    } else {
                        consumer.commitAsync();
                    }
                }
            }
        }

        /** The client returns a record again after its lock was renewed, which is no new delivery. */
        AcknowledgeType decide(ConsumerRecord<String, String> record, Set<String> renewed) {
            if (renewed.remove(record.value())) {
                return AcknowledgeType.ACCEPT;
            }
            int count = record.deliveryCount().orElseThrow();
            report("delivery " + record.value() + " " + count);
            return switch (record.value().split(":")[0]) {
                case "release" -> count == 1 ? AcknowledgeType.RELEASE : AcknowledgeType.ACCEPT;
                case "poison" -> AcknowledgeType.RELEASE;
                case "reject" -> AcknowledgeType.REJECT;
                case "renew" -> {
                    renewed.add(record.value());
                    yield AcknowledgeType.RENEW;
                }
                default -> AcknowledgeType.ACCEPT;
            };
        }
    }
}
