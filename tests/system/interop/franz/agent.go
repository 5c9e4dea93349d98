package main

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// agent runs group members, each in a goroutine. ../../kafka4/agent.py describes the commands and the events.
func agent() error {
	stops := map[string]context.CancelFunc{}
	commands := bufio.NewScanner(os.Stdin)
	for commands.Scan() {
		words := strings.Fields(commands.Text())
		if words[0] == "stop" {
			stops[words[1]]()
			continue
		}
		running, stop := context.WithCancel(context.Background())
		stops[words[1]] = stop
		go agentMember{words[0], words[1], words[2], words[3], words[4]}.run(running)
	}
	return commands.Err()
}

type agentMember struct{ role, name, bootstrap, group, topic string }

func (m agentMember) run(running context.Context) {
	work := m.consume
	switch m.role {
	case "share":
		work = m.share
	case "transform":
		work = m.transform
	}
	if err := work(running); err != nil {
		m.report("error", err)
	} else {
		m.report("closed")
	}
}

func (m agentMember) report(event ...any) {
	fmt.Println(append([]any{m.name}, event...)...)
}

func (m agentMember) reporter(event string) func(context.Context, *kgo.Client, map[string][]int32) {
	return func(_ context.Context, _ *kgo.Client, topics map[string][]int32) {
		for topic, partitions := range topics {
			for _, partition := range partitions {
				m.report(event, fmt.Sprintf("%s-%d", topic, partition))
			}
		}
	}
}

func (m agentMember) groupOptions() []kgo.Opt {
	options := []kgo.Opt{kgo.SeedBrokers(m.bootstrap), kgo.ConsumerGroup(m.group), kgo.ConsumeTopics(m.topic), kgo.DisableAutoCommit(),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()), kgo.FetchMaxWait(500 * time.Millisecond),
		kgo.OnPartitionsAssigned(m.reporter("assigned")), kgo.OnPartitionsRevoked(m.reporter("revoked"))}
	switch m.role {
	case "classic":
		return append(options, kgo.HeartbeatInterval(300*time.Millisecond))
	case "regex":
		return append(options, kgo.ServerSideBalancer(), kgo.ConsumeRegex())
	}
	return append(options, kgo.ServerSideBalancer())
}

// eachRecord polls until the member is stopped.
func eachRecord(running context.Context, poll func(context.Context, int) kgo.Fetches, handle func(*kgo.Record) error) error {
	for {
		fetches := poll(running, 1)
		if running.Err() != nil {
			return nil
		}
		if err := fetches.Err(); err != nil {
			return err
		}
		for _, record := range fetches.Records() {
			if err := handle(record); err != nil {
				return err
			}
		}
	}
}

func (m agentMember) consume(running context.Context) error {
	client, err := kgo.NewClient(m.groupOptions()...)
	if err != nil {
		return err
	}
	defer client.Close()
	return eachRecord(running, client.PollRecords, func(record *kgo.Record) error {
		defer m.report("record", string(record.Value))
		return client.CommitRecords(context.Background(), record)
	})
}

// An abort takes a session back to the committed offset, so each record comes twice here.
func (m agentMember) transform(running context.Context) error {
	session, err := kgo.NewGroupTransactSession(append(m.groupOptions(), kgo.TransactionalID(m.name))...)
	if err != nil {
		return err
	}
	defer session.Close()
	aborted := map[string]bool{}
	return eachRecord(running, session.PollRecords, func(record *kgo.Record) error {
		value, end := string(record.Value), kgo.TryCommit
		if !aborted[value] {
			aborted[value], value, end = true, "aborted", kgo.TryAbort
		}
		if err := session.Begin(); err != nil {
			return err
		}
		if err := session.ProduceSync(running, &kgo.Record{Topic: m.topic + "-out", Value: []byte(value)}).FirstErr(); err != nil {
			return err
		}
		committed, err := session.End(context.Background(), end)
		if committed {
			m.report("record", value)
		}
		return err
	})
}

func (m agentMember) share(running context.Context) error {
	client, err := kgo.NewClient(kgo.SeedBrokers(m.bootstrap), kgo.ShareGroup(m.group), kgo.ConsumeTopics(m.topic),
		kgo.FetchMaxWait(500*time.Millisecond), kgo.ShareAckCallback(func(_ *kgo.Client, results kgo.ShareAckResults) {
			for _, result := range results {
				if result.Err != nil {
					m.report("error", result.Err)
				}
			}
		}))
	if err != nil {
		return err
	}
	defer client.Close()
	for running.Err() == nil {
		fetches := client.PollFetches(running)
		if err := fetches.Err(); err != nil && running.Err() == nil {
			return err
		}
		if err := m.acknowledge(client, fetches.Records()); err != nil {
			return err
		}
	}
	return nil
}

func (m agentMember) acknowledge(client *kgo.Client, records []*kgo.Record) error {
	for _, record := range records {
		m.report("delivery", string(record.Value), record.DeliveryCount())
		if strings.HasPrefix(string(record.Value), "renew:") {
			record.Ack(kgo.AckRenew)
		}
	}
	if err := client.FlushAcks(context.Background()); err != nil {
		return err
	}
	for _, record := range records {
		switch action, _, _ := strings.Cut(string(record.Value), ":"); {
		case action == "poison", action == "release" && record.DeliveryCount() == 1:
			record.Ack(kgo.AckRelease)
		case action == "reject":
			record.Ack(kgo.AckReject)
		default:
			record.Ack(kgo.AckAccept)
		}
	}
	return client.FlushAcks(context.Background())
}
