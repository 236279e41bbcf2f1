// franz-go with a linger of 5 ms: one producer sends records of 1 KiB to the partitions in turn, and each group follows.
// Prints "ready" when all groups have records, and after SECONDS the records sent and the p99 until a consumer had them (ms).
// Arguments: BOOTSTRAP TOPIC PARTITIONS RECORDS_PER_SECOND GROUPS SECONDS
package main

import (
	"context"
	"encoding/binary"
	"fmt"
	"log"
	"os"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func main() {
	number := func(at int) int { return must(strconv.Atoi(os.Args[at])) }
	seeds, topic, partitions, rate, groups := kgo.SeedBrokers(os.Args[1]), os.Args[2], number(3), number(4), number(5)
	var lock sync.Mutex
	var delays []time.Duration
	var joined sync.WaitGroup
	for group := range groups {
		name := fmt.Sprint(topic, "-", os.Getpid(), "-", group)
		consumer := must(kgo.NewClient(seeds, kgo.ConsumerGroup(name), kgo.ConsumeTopics(topic), kgo.ConsumeResetOffset(kgo.NewOffset().AtEnd())))
		joined.Add(1)
		done := sync.OnceFunc(joined.Done)
		go func() {
			for {
				consumer.PollFetches(context.Background()).EachRecord(func(record *kgo.Record) {
					done()
					if sent := binary.BigEndian.Uint64(record.Value); sent != 0 {
						lock.Lock()
						delays = append(delays, time.Since(time.Unix(0, int64(sent))))
						lock.Unlock()
					}
				})
			}
		}()
	}
	producer := must(kgo.NewClient(seeds, kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerLinger(5*time.Millisecond),
		kgo.ProducerBatchCompression(kgo.NoCompression())))
	next := 0
	send := func(count int, measured bool) {
		start := time.Now()
		for at := range count {
			time.Sleep(time.Until(start.Add(time.Duration(at) * time.Second / time.Duration(rate))))
			record := &kgo.Record{Topic: topic, Partition: int32(next % partitions), Value: make([]byte, 1024)}
			if measured {
				binary.BigEndian.PutUint64(record.Value, uint64(time.Now().UnixNano()))
			}
			next++
			producer.Produce(context.Background(), record, func(_ *kgo.Record, err error) { must(0, err) })
		}
	}
	ready := make(chan struct{}, 1)
	go func() { joined.Wait(); ready <- struct{}{} }()
	for len(ready) == 0 || next < partitions {
		send(rate, false)
	}
	send(2*rate, false)
	fmt.Println("ready")
	count := rate * number(6)
	send(count, true)
	for deadline := time.Now().Add(time.Minute); ; time.Sleep(10 * time.Millisecond) {
		lock.Lock()
		if len(delays) >= count*groups {
			break
		} else if time.Now().After(deadline) {
			log.Fatalf("consumers got %d of %d records", len(delays), count*groups)
		}
		lock.Unlock()
	}
	if groups == 0 {
		fmt.Println(count, "NaN")
		return
	}
	slices.Sort(delays)
	fmt.Println(count, delays[len(delays)*99/100].Seconds()*1000)
}
