import static org.apache.kafka.clients.consumer.CloseOptions.GroupMembershipOperation.*;

import java.util.*;
import java.util.regex.Pattern;
import org.apache.kafka.clients.admin.NewPartitions;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.common.*;

/** Consumer: joining and leaving a group. */
final class MemberCalls {
    private MemberCalls() {}

    /** Keeps the partitions that the callbacks have announced. */
    private static final class Listener implements ConsumerRebalanceListener {
        final Set<TopicPartition> owned = new HashSet<>();

        @Override
        public void onPartitionsAssigned(Collection<TopicPartition> partitions) {
            owned.addAll(partitions);
        }

        @Override
        public void onPartitionsRevoked(Collection<TopicPartition> partitions) {
            owned.removeAll(partitions);
        }
    }

    static void subscribe(Run run, String protocol) throws Exception {
        TopicPartition partition = run.topic(run.name("t"), 2, 3);
        String topic = partition.topic(), group = run.name("g");
        Consumer<String, String> consumer = run.consumer(protocol, group, "metadata.max.age.ms", "500");
        var listener = new Listener();
        consumer.subscribe(List.of(topic, run.name("missing")), listener);
        if (!run.get("poll", () -> Run.read(consumer::poll, 3))) {
            return;
        }
        run.get("assignment", () -> consumer.assignment());
        run.get("listener", () -> listener.owned);
        run.get("groupMetadata", () -> consumer.groupMetadata());
        run.call("commitSync", () -> consumer.commitSync());
        run.get("committed", () -> consumer.committed(Set.of(partition)));
        run.call("commitSync of an outsider", () -> run.consumer(protocol, group).commitSync(Map.of(partition, new OffsetAndMetadata(0))));
        int generation = consumer.groupMetadata().generationId();
        consumer.enforceRebalance();
        consumer.enforceRebalance("a reason");
        if (protocol.equals("classic")) {
            Target.await("the group has rebalanced", () -> consumer.poll(Run.POLL).isEmpty() && consumer.groupMetadata().generationId() > generation);
        }
        run.root.createPartitions(Map.of(topic, NewPartitions.increaseTo(4))).all().get();
        run.get("assignment with more partitions", () -> assigned(consumer, 4));

        Consumer<String, String> second = run.consumer(protocol, group);
        second.subscribe(List.of(topic));
        run.call("a second member gets half", () -> Target.await("both have two partitions", () -> {
            consumer.poll(Run.POLL);
            second.poll(Run.POLL);
            return consumer.assignment().size() == 2 && second.assignment().size() == 2;
        }));
        run.call("unsubscribe", () -> consumer.unsubscribe());
        run.get("listener after unsubscribe", () -> listener.owned);
        run.get("assignment of the other member", () -> assigned(second, 4));
        second.close();

        String assignor = protocol.equals("classic") ? "partition.assignment.strategy" : "group.remote.assignor";
        Consumer<String, String> ranged = run.consumer(protocol, group, assignor, protocol.equals("classic") ? CooperativeStickyAssignor.class.getName() : "range");
        ranged.subscribe(List.of(topic));
        run.get("assignment with another assignor", () -> assigned(ranged, 4));
        run.get("assignor", () -> GroupCalls.describe(run, group).partitionAssignor());
        var refused = Map.of(
                "classic", Map.of("another assignor", List.of(assignor, RoundRobinAssignor.class.getName()), "a short session", List.of("session.timeout.ms", "1000")),
                "consumer", Map.of("an unknown assignor", List.of(assignor, "unknown")));
        for (var settings : refused.get(protocol).entrySet()) {
            Consumer<String, String> other = run.consumer(protocol, group, settings.getValue().toArray(String[]::new));
            other.subscribe(List.of(topic));
            run.get("poll with " + settings.getKey(), () -> assigned(other, 1));
        }
        Consumer<String, String> curious = run.consumer(protocol, run.name("curious"));
        curious.subscribe(List.of(run.topic(run.hidden("t"), 1, 0).topic()));
        run.get("poll of a hidden topic", () -> assigned(curious, 1));
    }

    static void patterns(Run run, String protocol) throws Exception {
        run.topic(run.name("orders"), 1, 1);
        run.topic(run.name("payments"), 1, 0);
        run.topic(run.hidden("orders"), 1, 0);
        String pattern = ".*" + run.name("ord.*");
        int visible = run.admin().listTopics().names().get().contains(run.hidden("orders")) ? 2 : 1;
        var listener = new Listener();
        var subscriptions = new LinkedHashMap<String, java.util.function.Consumer<Consumer<String, String>>>();
        subscriptions.put("Pattern", consumer -> consumer.subscribe(Pattern.compile(pattern)));
        subscriptions.put("Pattern and listener", consumer -> consumer.subscribe(Pattern.compile(pattern), listener));
        subscriptions.put("SubscriptionPattern", consumer -> consumer.subscribe(new SubscriptionPattern(pattern)));
        subscriptions.put("SubscriptionPattern and listener", consumer -> consumer.subscribe(new SubscriptionPattern(pattern), listener));
        subscriptions.put("invalid SubscriptionPattern", consumer -> consumer.subscribe(new SubscriptionPattern("(")));
        for (var subscription : subscriptions.entrySet()) {
            Consumer<String, String> consumer = run.consumer(protocol, run.name(subscription.getKey()));
            boolean reads = run.get("poll with " + subscription.getKey(), () -> {
                subscription.getValue().accept(consumer);
                return Run.read(consumer::poll, 1);
            });
            if (reads) {
                run.get("assignment with " + subscription.getKey(), () -> assigned(consumer, visible));
                run.get("listener with " + subscription.getKey(), () -> listener.owned);
                consumer.close();
            }
        }
    }

    @SuppressWarnings("deprecation")
    static void close(Run run, String protocol) throws Exception {
        TopicPartition partition = run.topic(run.name("t"), 1, 2);
        var ways = new LinkedHashMap<String, java.util.function.Consumer<Consumer<String, String>>>();
        ways.put("close", consumer -> consumer.close());
        ways.put("close with a timeout", consumer -> consumer.close(Target.TIMEOUT));
        ways.put("close and remain", consumer -> consumer.close(CloseOptions.groupMembershipOperation(REMAIN_IN_GROUP)));
        ways.put("static close", consumer -> consumer.close());
        ways.put("static close and leave", consumer -> consumer.close(CloseOptions.groupMembershipOperation(LEAVE_GROUP)));
        for (var way : ways.entrySet()) {
            String group = run.name(way.getKey());
            Consumer<String, String> consumer = way.getKey().startsWith("static")
                    ? run.consumer(protocol, group, "enable.auto.commit", "true", "group.instance.id", "one")
                    : run.consumer(protocol, group, "enable.auto.commit", "true");
            consumer.subscribe(List.of(partition.topic()));
            if (!run.get("poll before " + way.getKey(), () -> Run.read(consumer::poll, 2).size())) {
                return;
            }
            run.call(way.getKey(), () -> way.getValue().accept(consumer));
            run.get("members after " + way.getKey(), () -> GroupCalls.describe(run, group).members().size());
            run.get("offsets after " + way.getKey(), () -> run.root.listConsumerGroupOffsets(group));
        }
        // A fenced heartbeat makes a classic consumer forget its generation, and its commit would then fail without a request.
        Consumer<String, String> back = protocol.equals("classic")
                ? run.consumer(protocol, run.name("static close"), "group.instance.id", "one", "heartbeat.interval.ms", "40000")
                : run.consumer(protocol, run.name("static close"), "group.instance.id", "one");
        back.subscribe(List.of(partition.topic()));
        run.get("a static member returns", () -> assigned(back, 1));
        Consumer<String, String> twin = run.consumer(protocol, run.name("static close"), "group.instance.id", "one");
        twin.subscribe(List.of(partition.topic()));
        run.get("its instance id is used again", () -> assigned(twin, 1));
        run.call("commitSync of the first", () -> back.commitSync(Map.of(partition, new OffsetAndMetadata(1))));
    }

    private static Set<TopicPartition> assigned(Consumer<String, String> consumer, int count) throws Exception {
        Target.await(count + " partitions are assigned", () -> {
            consumer.poll(Run.POLL);
            return consumer.assignment().size() >= count;
        });
        return consumer.assignment();
    }
}
