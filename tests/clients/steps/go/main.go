// franz-go with default settings: sends each line of its input as a record, and prints its offset or the error.
// Arguments: BOOTSTRAP TOPIC
package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

func main() {
	client, err := kgo.NewClient(kgo.SeedBrokers(strings.Split(os.Args[1], ",")...), kgo.DefaultProduceTopic(os.Args[2]))
	if err != nil {
		log.Fatal(err)
	}
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		sent, err := client.ProduceSync(context.Background(), kgo.StringRecord(lines.Text())).First()
		// With any broker, franz-go refuses a recreated topic until the application purges it.
		if errors.Is(err, kerr.UnknownTopicID) {
			client.PurgeTopicsFromClient(os.Args[2])
			sent, err = client.ProduceSync(context.Background(), kgo.StringRecord(lines.Text())).First()
		}
		if err != nil {
			fmt.Println(err)
		} else {
			fmt.Println(sent.Offset)
		}
	}
}
