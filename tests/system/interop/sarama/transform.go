package main

import (
	"context"
	"fmt"

	"github.com/IBM/sarama"
)

// How many records there are to transform.
const transformed = 10

// transform consumes, transforms and produces in transactions, as ../transform.py says.
func transform(ctx context.Context, o options) error {
	config := sarama.NewConfig()
	config.Consumer.IsolationLevel = sarama.ReadCommitted
	config.Producer.Return.Successes = true
	config.Producer.Partitioner = sarama.NewManualPartitioner
	config.Producer.RequiredAcks = sarama.WaitForAll
	config.Producer.Idempotent = true
	config.Producer.Transaction.ID = o.topic
	config.Net.MaxOpenRequests = 1
	producer, err := sarama.NewSyncProducer(o.brokers(), config)
	if err != nil {
		return err
	}
	defer producer.Close()
	consumer, err := sarama.NewConsumer(o.brokers(), config)
	if err != nil {
		return err
	}
	defer consumer.Close()
	begin := func(value []byte, number, offset int64) error {
		if err := producer.BeginTxn(); err != nil {
			return err
		}
		to := &sarama.ProducerMessage{Topic: o.topic + "-out", Partition: int32(number % 2), Value: sarama.ByteEncoder(value)}
		if _, _, err := producer.SendMessage(to); err != nil {
			return err
		}
		offsets := map[string][]*sarama.PartitionOffsetMetadata{o.topic + "-in": {{Partition: 0, Offset: offset}}}
		return producer.AddOffsetsToTxn(offsets, o.topic)
	}
	err = take(ctx, consumer, o.topic+"-in", 0, transformed, func(from *sarama.ConsumerMessage) error {
		if err := begin(from.Value, from.Offset, from.Offset+1); err != nil {
			return err
		}
		if err := producer.CommitTxn(); err != nil || from.Offset%2 == 0 {
			return err
		}
		if err := begin([]byte("aborted"), from.Offset, 1000); err != nil {
			return err
		}
		return producer.AbortTxn()
	})
	for partition := int32(0); partition < 2 && err == nil; partition++ {
		err = take(ctx, consumer, o.topic+"-out", partition, transformed/2, func(record *sarama.ConsumerMessage) error {
			_, err := fmt.Println(string(record.Value))
			return err
		})
	}
	return err
}

// take hands over the first records of a partition.
func take(ctx context.Context, consumer sarama.Consumer, topic string, partition int32, count int,
	handle func(*sarama.ConsumerMessage) error) error {
	from, err := consumer.ConsumePartition(topic, partition, sarama.OffsetOldest)
	if err != nil {
		return err
	}
	defer from.Close()
	for ; count > 0; count-- {
		select {
		case record := <-from.Messages():
			if err := handle(record); err != nil {
				return err
			}
		case <-ctx.Done():
			return fmt.Errorf("%d records of %s-%d are missing: %w", count, topic, partition, ctx.Err())
		}
	}
	return nil
}
