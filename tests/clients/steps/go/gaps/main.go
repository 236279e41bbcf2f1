// franz-go with the scenario `gaps` of ../../../python/scenarios.py.
package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/scram"
)

func check(err error) {
	if err != nil {
		log.Panic(err)
	}
}

func main() {
	started := time.Now()
	pem, err := os.ReadFile(os.Getenv("LG_CA"))
	check(err)
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(pem)

	client, err := kgo.NewClient(
		kgo.SeedBrokers(os.Getenv("LG_BOOTSTRAP")),
		kgo.DialTLSConfig(&tls.Config{RootCAs: roots}),
		kgo.SASL(scram.Auth{User: os.Getenv("LG_USER"), Pass: os.Getenv("LG_PASSWORD")}.AsSha512Mechanism()),
		kgo.ConsumeTopics(os.Getenv("LG_PREFIX")+"gaps"),
	)
	check(err)

	for count := 0; count < 10; {
		fetches := client.PollFetches(context.Background())
		check(fetches.Err())
		for _, record := range fetches.Records() {
			if string(record.Value) != fmt.Sprintf("%d 0", count) {
				log.Panicf("record %d is %q", count, record.Value)
			}
			count++
		}
	}
	fmt.Printf(`{"scenario": "gaps", "ok": true, "detail": null, "seconds": %f}`+"\n", time.Since(started).Seconds())
}
