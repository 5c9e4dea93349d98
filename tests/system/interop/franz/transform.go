package main

import (
	"context"
	"fmt"

	"github.com/twmb/franz-go/pkg/kgo"
)

// How many records there are to transform.
const transformed = 10

// transform consumes, transforms and produces in transactions, as ../transform.py says. A session of franz-go takes an abort back
// to where the group had committed, so that the record comes again.
func transform(ctx context.Context, o options) error {
	session, err := kgo.NewGroupTransactSession(kgo.SeedBrokers(o.broker), kgo.TransactionalID(o.topic), kgo.ConsumerGroup(o.topic),
		kgo.ConsumeTopics(o.topic+"-in"), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.RecordPartitioner(kgo.ManualPartitioner()))
	if err != nil {
		return err
	}
	defer session.Close()
	for aborted, next := false, int64(0); next < transformed; {
		fetches := session.PollRecords(ctx, 1)
		if err := fetches.Err(); err != nil {
			return err
		}
		for _, from := range fetches.Records() {
			if from.Offset != next {
				return fmt.Errorf("offset %d came instead of %d", from.Offset, next)
			}
			to, try := &kgo.Record{Topic: o.topic + "-out", Partition: int32(next % 2), Value: from.Value}, kgo.TryCommit
			if next%2 == 1 && !aborted {
				to.Value, try = []byte("aborted"), kgo.TryAbort
			}
			if err := session.Begin(); err != nil {
				return err
			}
			if err := session.ProduceSync(ctx, to).FirstErr(); err != nil {
				return err
			}
			committed, err := session.End(ctx, try)
			if err != nil {
				return err
			}
			aborted = !committed
			if committed {
				next++
			}
		}
	}
	return printCommitted(ctx, o)
}

func printCommitted(ctx context.Context, o options) error {
	reader, err := kgo.NewClient(kgo.SeedBrokers(o.broker), kgo.ConsumeTopics(o.topic+"-out"),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	if err != nil {
		return err
	}
	defer reader.Close()
	for left := transformed; left > 0; {
		fetches := reader.PollRecords(ctx, left)
		if err := fetches.Err(); err != nil {
			return err
		}
		for _, record := range fetches.Records() {
			fmt.Println(string(record.Value))
			left--
		}
	}
	return nil
}
