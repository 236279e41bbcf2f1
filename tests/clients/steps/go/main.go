// franz-go with default settings: sends each line of its input as a record, and prints its offset or the error.
// Arguments: BOOTSTRAP TOPIC
package main

import (
	"bufio"
	"context"
	"fmt"
	"log"
	"os"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"
)

func main() {
	client, err := kgo.NewClient(kgo.SeedBrokers(strings.Split(os.Args[1], ",")...), kgo.DefaultProduceTopic(os.Args[2]))
	if err != nil {
		log.Fatal(err)
	}
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		if sent, err := client.ProduceSync(context.Background(), kgo.StringRecord(lines.Text())).First(); err != nil {
			fmt.Println(err)
		} else {
			fmt.Println(sent.Offset)
		}
	}
}
