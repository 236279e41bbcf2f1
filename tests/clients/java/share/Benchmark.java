import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicLong;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;

/**
 * Workers with default settings that accept all records of a topic. Each input line starts a round: BOOTSTRAP GROUP TOPIC
 * WORKERS RECORDS. A round prints the number of received records when all workers have joined, when the last record has
 * arrived, and when all acknowledgements are confirmed. All rounds share the JVM, so that its compiler does not count.
 */
public final class Benchmark {
    private static final Duration POLL = Duration.ofMillis(100);
    private static final Duration TIMEOUT = Duration.ofMinutes(10);

    private final String bootstrap;
    private final String group;
    private final String topic;
    private final long records;
    private final AtomicLong received = new AtomicLong();
    private final AtomicLong confirmed = new AtomicLong();
    private final int workerCount;
    private final CountDownLatch joined = new CountDownLatch(1);

    private Benchmark(String[] line) {
        bootstrap = line[0];
        group = line[1];
        topic = line[2];
        workerCount = Integer.parseInt(line[3]);
        records = Long.parseLong(line[4]);
    }

    public static void main(String[] args) throws Exception {
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> exit(error));
        var input = new BufferedReader(new InputStreamReader(System.in));
        for (String line; (line = input.readLine()) != null; ) {
            new Benchmark(line.split(" ")).run();
        }
    }

    private void run() throws InterruptedException {
        List<Thread> workers = new ArrayList<>();
        while (workers.size() < workerCount) {
            workers.add(new Thread(this::work));
        }
        workers.forEach(Thread::start);
        awaitAssignments();
        System.out.println(received);
        joined.countDown();
        for (Thread worker : workers) {
            worker.join(TIMEOUT.toMillis());
            if (worker.isAlive()) {
                exit("timed out after " + received + " records");
            }
        }
        System.out.println(confirmed);
    }

    private void awaitAssignments() throws InterruptedException {
        long deadline = System.nanoTime() + TIMEOUT.toNanos();
        try (var admin = Admin.create(Map.<String, Object>of("bootstrap.servers", bootstrap))) {
            while (assignedWorkers(admin) < workerCount) {
                if (System.nanoTime() > deadline) {
                    exit("timed out waiting until all workers have the partition");
                }
                Thread.sleep(POLL.toMillis());
            }
        }
    }

    private long assignedWorkers(Admin admin) throws InterruptedException {
        try {
            var members = admin.describeShareGroups(List.of(group)).all().get().get(group).members();
            return members.stream().filter(member -> !member.assignment().topicPartitions().isEmpty()).count();
        } catch (ExecutionException groupIsMissing) {
            return 0;
        }
    }

    private void work() {
        Map<String, Object> settings = Map.of("bootstrap.servers", bootstrap, "group.id", group);
        var bytes = new ByteArrayDeserializer();
        try (var consumer = new KafkaShareConsumer<>(settings, bytes, bytes)) {
            consumer.setAcknowledgementCommitCallback((offsets, error) -> {
                if (error != null) {
                    exit(error);
                }
                offsets.values().forEach(own -> confirmed.addAndGet(own.size()));
            });
            consumer.subscribe(List.of(topic));
            while (received.get() < records) {
                int count = consumer.poll(POLL).count();
                if (count > 0 && received.addAndGet(count) >= records) {
                    if (joined.getCount() > 0) {
                        exit("all records were read before the measurement began; increase --mib");
                    }
                    System.out.println(received);
                }
                // Slows down until all have joined. Stopping would let the locks of its records time out.
                if (count > 0) {
                    joined.await(1, TimeUnit.SECONDS);
                }
            }
            consumer.commitSync();
        } catch (Exception error) {
            exit(error);
        }
    }

    private static void exit(Object reason) {
        System.err.println(reason);
        Runtime.getRuntime().halt(1);
    }
}
