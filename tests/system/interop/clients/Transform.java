import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** Kafka's own clients in transactions; what this does is said in ../transform.py: Transform BOOTSTRAP NAME */
final class Transform {
  private static final int RECORDS = 10;

  private final String bootstrap;
  private final String name;

  private Transform(String bootstrap, String name) {
    this.bootstrap = bootstrap;
    this.name = name;
  }

  public static void main(String[] arguments) {
    Transform transform = new Transform(arguments[0], arguments[1]);
    transform.write();
    transform.read();
  }

  private KafkaConsumer<String, String> consumer(String group, String topic) {
    Map<String, Object> settings = Map.of("bootstrap.servers", bootstrap, "group.id", group, "enable.auto.commit", false,
        "auto.offset.reset", "earliest", "isolation.level", "read_committed");
    KafkaConsumer<String, String> consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
    consumer.subscribe(List.of(topic));
    return consumer;
  }

  private void write() {
    Map<String, Object> settings = Map.of("bootstrap.servers", bootstrap, "transactional.id", name);
    try (KafkaConsumer<String, String> consumer = consumer(name, name + "-in");
        KafkaProducer<String, String> producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
      producer.initTransactions();
      for (int left = RECORDS; left > 0; ) {
        for (ConsumerRecord<String, String> record : consumer.poll(Duration.ofSeconds(1))) {
          begin(producer, consumer, record, record.value(), record.offset() + 1);
          producer.commitTransaction();
          if (record.offset() % 2 == 1) {
            begin(producer, consumer, record, "aborted", 1000);
            producer.flush();
            producer.abortTransaction();
          }
          left--;
        }
      }
    }
  }

  /** Begins a transaction with a record and an offset of the group. */
  private void begin(KafkaProducer<String, String> producer, KafkaConsumer<String, String> consumer,
      ConsumerRecord<String, String> from, String value, long offset) {
    producer.beginTransaction();
    producer.send(new ProducerRecord<>(name + "-out", (int) (from.offset() % 2), null, value));
    Map<TopicPartition, OffsetAndMetadata> offsets =
        Map.of(new TopicPartition(from.topic(), from.partition()), new OffsetAndMetadata(offset));
    producer.sendOffsetsToTransaction(offsets, consumer.groupMetadata());
  }

  private void read() {
    try (KafkaConsumer<String, String> reader = consumer(name + "-reader", name + "-out")) {
      for (int left = RECORDS; left > 0; ) {
        for (ConsumerRecord<String, String> record : reader.poll(Duration.ofSeconds(1))) {
          if (left-- > 0) System.out.println(record.value());
        }
      }
    }
  }
}
