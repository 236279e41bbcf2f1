// franz-go with default settings: sends 20 records a second to each partition, and prints the partition of each
// acknowledged record. Arguments: BOOTSTRAP TOPIC PARTITIONS
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

func main() {
	partitions, err := strconv.Atoi(os.Args[3])
	if err != nil {
		log.Fatal(err)
	}
	seeds := kgo.SeedBrokers(strings.Split(os.Args[1], ",")...)
	client, err := kgo.NewClient(seeds, kgo.RecordPartitioner(kgo.ManualPartitioner()))
	if err != nil {
		log.Fatal(err)
	}
	for range time.Tick(50 * time.Millisecond) {
		for partition := range partitions {
			record := &kgo.Record{Topic: os.Args[2], Partition: int32(partition), Value: make([]byte, 100)}
			client.Produce(context.Background(), record, func(sent *kgo.Record, err error) {
				if err == nil {
					fmt.Println(sent.Partition)
				}
			})
		}
	}
}
