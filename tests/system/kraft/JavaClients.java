import java.io.IOException;
import java.io.PrintStream;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.Supplier;
import org.apache.kafka.clients.consumer.ConsumerGroupMetadata;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import sun.misc.Signal;

/**
 * Kafka's Java client under faults: JavaClients BOOTSTRAP TOPIC PARTITIONS LEDGER classic|consumer [SHARE_GROUP]
 *
 * <p>The producer uses the cluster's transaction version, which librdkafka does not. Its transactions and its ledger are those
 * of ../cluster/coordinated.py. A group of the given protocol, and the share group, must receive every committed record.
 * A fatal error of any client ends the process. On SIGTERM it finishes, and prints a summary.
 */
public class JavaClients {
    static final Duration POLL = Duration.ofMillis(200);
    static final int ABORTED_EACH = 4, PAUSE_MS = 100, TIMEOUT_MS = 600_000;
    static final Set<String> committed = ConcurrentHashMap.newKeySet();
    static volatile boolean isAskedToEnd;
    static String bootstrap, topic;

    public static void main(String[] arguments) throws Exception {
        bootstrap = arguments[0];
        topic = arguments[1];
        Signal.handle(new Signal("TERM"), signal -> isAskedToEnd = true);
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> {
            error.printStackTrace();
            System.out.println(thread.getName() + ": " + error + ", caused by " + error.getCause());
            Runtime.getRuntime().halt(1);
        });
        List<Set<String>> received = new ArrayList<>(List.of(consume(arguments[4])));
        if (arguments.length > 5) {
            received.add(share(arguments[5]));
        }
        String summary = transact(Integer.parseInt(arguments[2]), arguments[3]);
        while (!received.stream().allMatch(each -> each.containsAll(committed))) {
            Thread.sleep(PAUSE_MS);
        }
        System.out.println("Java client: " + summary + "; " + received.size() + " of its groups received all committed records");
        Runtime.getRuntime().halt(0);
    }

    static Map<String, Object> settings(Map<String, Object> more) {
        Map<String, Object> settings = new HashMap<>(more);
        settings.putAll(Map.of("bootstrap.servers", bootstrap, "metadata.max.age.ms", 1000, "enable.metrics.push", false));
        return settings;
    }

    static KafkaConsumer<String, String> consumer(Map<String, Object> more) {
        return new KafkaConsumer<>(settings(more), new StringDeserializer(), new StringDeserializer());
    }

    static Set<String> consume(String protocol) {
        var consumer = consumer(Map.of("group.id", "java", "group.protocol", protocol, "auto.offset.reset", "earliest",
            "isolation.level", "read_committed", "auto.commit.interval.ms", 300));
        consumer.subscribe(List.of(topic));
        return receive("the consumer", () -> consumer.poll(POLL));
    }

    static Set<String> share(String group) {
        var consumer = new KafkaShareConsumer<>(settings(Map.of("group.id", group)), new StringDeserializer(), new StringDeserializer());
        consumer.subscribe(List.of(topic));
        return receive("the share consumer", () -> consumer.poll(POLL));
    }

    static Set<String> receive(String name, Supplier<ConsumerRecords<String, String>> poll) {
        Set<String> received = ConcurrentHashMap.newKeySet();
        new Thread(() -> {
            while (true) {
                poll.get().forEach(record -> received.add(record.partition() + ":" + record.value()));
            }
        }, name).start();
        return received;
    }

    static String transact(int partitions, String ledger) throws IOException, InterruptedException {
        var producer = new KafkaProducer<>(settings(Map.of("transactional.id", "java", "transaction.timeout.ms", TIMEOUT_MS,
            "max.block.ms", TIMEOUT_MS, "delivery.timeout.ms", TIMEOUT_MS)), new StringSerializer(), new StringSerializer());
        var offsets = consumer(Map.of("group.id", "java-transactions", "isolation.level", "read_committed"));
        var first = new TopicPartition(topic, 0);
        producer.initTransactions();
        int number = 0, last = 0, failed = 0;
        try (PrintStream out = new PrintStream(ledger)) {
            while (!isAskedToEnd) {
                boolean commits = ++number % ABORTED_EACH != 0;
                try {
                    run(producer, partitions, number, offsets.groupMetadata(), commits);
                } catch (KafkaException error) {
                    System.err.println("transaction " + number + ": " + error + ", caused by " + error.getCause());
                    // This fails after a fatal error.
                    producer.abortTransaction();
                    commits = false;
                    failed++;
                }
                for (int partition = 0; commits && partition < partitions; partition++) {
                    committed.add(partition + ":" + number);
                    last = number;
                }
                out.println(number + (commits ? " committed" : " aborted"));
                Thread.sleep(PAUSE_MS);
            }
        }
        long stored = offsets.committed(Set.of(first)).get(first).offset();
        if (stored != last) {
            throw new IllegalStateException("the group is at offset " + stored + ", but the last commit was " + last);
        }
        return number + " transactions, of which " + failed + " had an abortable error";
    }

    static void run(KafkaProducer<String, String> producer, int partitions, int number, ConsumerGroupMetadata group, boolean commits) {
        producer.beginTransaction();
        for (int partition = 0; partition < partitions; partition++) {
            producer.send(new ProducerRecord<>(topic, partition, null, String.valueOf(number)));
        }
        producer.sendOffsetsToTransaction(Map.of(new TopicPartition(topic, 0), new OffsetAndMetadata(number)), group);
        producer.flush();
        if (commits) {
            producer.commitTransaction();
        } else {
            producer.abortTransaction();
        }
    }
}
