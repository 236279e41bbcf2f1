// segmentio/kafka-go against the broker: see ../../python/scenarios.py for the environment. It has no idempotent producer.
package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	"github.com/segmentio/kafka-go"
	"github.com/segmentio/kafka-go/sasl/scram"
)

var (
	prefix  = os.Getenv("LG_PREFIX")
	brokers = strings.Split(os.Getenv("LG_BOOTSTRAP"), ",")
	dialer  = newDialer()
)

func check(err error) {
	if err != nil {
		log.Panic(err)
	}
}

func newDialer() *kafka.Dialer {
	pem, err := os.ReadFile(os.Getenv("LG_CA"))
	check(err)
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(pem)

	login, err := scram.Mechanism(scram.SHA512, os.Getenv("LG_USER"), os.Getenv("LG_PASSWORD"))
	check(err)
	return &kafka.Dialer{TLS: &tls.Config{RootCAs: roots}, SASLMechanism: login}
}

func write(ctx context.Context, topic string, codec kafka.Compression, first, end int) {
	writer := kafka.Writer{
		Addr: kafka.TCP(brokers...), Topic: prefix + topic, Compression: codec, RequiredAcks: kafka.RequireAll,
		Balancer: kafka.Murmur2Balancer{}, Transport: &kafka.Transport{TLS: dialer.TLS, SASL: dialer.SASLMechanism},
	}
	var messages []kafka.Message
	for i := first; i < end; i++ {
		messages = append(messages, kafka.Message{Key: []byte("key"), Value: fmt.Appendf(nil, "%d 0", i)})
	}
	check(writer.WriteMessages(ctx, messages...))
	check(writer.Close())
}

// read checks the next records, and returns the open reader.
func read(ctx context.Context, config kafka.ReaderConfig, first, end int) *kafka.Reader {
	config.Brokers, config.Dialer, config.MaxWait = brokers, dialer, 400*time.Millisecond
	reader := kafka.NewReader(config)
	for i := first; i < end; i++ {
		message, err := reader.ReadMessage(ctx)
		check(err)
		if string(message.Value) != fmt.Sprintf("%d 0", i) {
			log.Panicf("record %d is %q", i, message.Value)
		}
	}
	return reader
}

func codecs(ctx context.Context) {
	for codec, name := range []string{"none", "gzip", "snappy", "lz4", "zstd"} {
		write(ctx, "codec-"+name, kafka.Compression(codec), 0, 200)
		check(read(ctx, kafka.ReaderConfig{Topic: prefix + "codec-" + name}, 0, 200).Close())
	}
}

// The second member continues at the commits of the first.
func group(ctx context.Context) {
	write(ctx, "group", 0, 0, 100)
	for _, first := range []int{0, 10} {
		check(read(ctx, kafka.ReaderConfig{Topic: prefix + "group", GroupID: prefix + "group"}, first, first+10).Close())
	}
}

// Each record needs a new connection, because the last one has been idle for too long. The writer retries those that are reset.
func refused(ctx context.Context) {
	const records = 10
	writer := kafka.Writer{
		Addr: kafka.TCP(strings.Split(os.Getenv("LG_CUT"), ",")...), Topic: prefix + "idempotent", RequiredAcks: kafka.RequireAll,
		BatchSize: 1, Transport: &kafka.Transport{TLS: dialer.TLS, SASL: dialer.SASLMechanism, IdleTimeout: time.Millisecond},
	}
	for i := range records {
		check(writer.WriteMessages(ctx, kafka.Message{Value: fmt.Appendf(nil, "%d 0", i)}))
		time.Sleep(50 * time.Millisecond)
	}
	check(writer.Close())
	check(read(ctx, kafka.ReaderConfig{Topic: prefix + "idempotent"}, 0, records).Close())
}

func gaps(ctx context.Context) {
	for _, maxBytes := range []int{1 << 20, 1} {
		reader := read(ctx, kafka.ReaderConfig{Topic: prefix + "gaps", MaxBytes: maxBytes}, 0, 10)

		// An empty batch at the end can send this client back to offset 1.
		quiet, cancel := context.WithTimeout(ctx, 800*time.Millisecond)
		if message, err := reader.ReadMessage(quiet); !errors.Is(err, context.DeadlineExceeded) {
			log.Panicf("after the last record: offset %d, error %v", message.Offset, err)
		}
		cancel()
		check(reader.Close())
	}
}

func main() {
	ctx, cancel := context.WithTimeout(context.Background(), 90*time.Second)
	defer cancel()

	scenarios := map[string]func(context.Context){"codecs": codecs, "gaps": gaps, "group": group, "refused": refused}
	for _, name := range os.Args[1:] {
		started := time.Now()
		scenarios[name](ctx)
		fmt.Printf(`{"scenario": %q, "ok": true, "detail": null, "seconds": %f}`+"\n", name, time.Since(started).Seconds())
	}
}
