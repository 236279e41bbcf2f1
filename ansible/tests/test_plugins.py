"""Unit tests of the collection's plugins. ./local runs them."""

import http.server
import json
import os
import random
import threading
import tomllib
import unittest
from unittest import mock

import yaml
from ansible.errors import AnsibleFilterError
from ansible_collections.lockgate.cluster.plugins.filter.cluster import bucket_location, cluster_location, has_other_ports, serves_without
from ansible_collections.lockgate.cluster.plugins.filter.extra_config import removed_settings, with_extra_config
from ansible_collections.lockgate.cluster.plugins.filter.formats import to_flow_yaml, to_properties, to_systemd, to_toml
from ansible_collections.lockgate.cluster.plugins.filter.values import admits, as_list, is_boolean, is_port
from ansible_collections.lockgate.cluster.plugins.module_utils.addresses import split, with_port
from ansible_collections.lockgate.cluster.plugins.module_utils.command_line import parse_environment
from ansible_collections.lockgate.cluster.plugins.module_utils.service import parse_settings
from ansible_collections.lockgate.cluster.plugins.modules import broker_ready, host_addresses, info
from ansible_collections.lockgate.cluster.plugins.modules.broker_requirements import data_problems
from ansible_collections.lockgate.cluster.plugins.modules.ssh_connection import parse_connection

SEED = int(os.environ.get("LOCKGATE_SEED", "1"))


class Hosts(unittest.TestCase):
    def test_names_are_resolved_only_for_other_hosts_without_an_address(self) -> None:
        known = {"b1": ["10.0.0.1", "127.0.1.1"], "b1.test": ["10.0.0.1", "fd00::1"], "loop": ["::1"]}
        cases = [
            (["b1", "b1.test"], False, ["10.0.0.1", "fd00::1"]),
            (["alias", "b1"], False, ["10.0.0.1"]),
            (["10.0.0.9", "b1"], False, ["10.0.0.9"]),
            (["b1"], True, []),
            (["loop"], False, ["loop"]),
            (["cafe", "unknown"], False, ["cafe"]),
        ]
        with mock.patch.object(host_addresses, "resolve", lambda name: known.get(name, [])):
            for names, is_own, expected in cases:
                self.assertEqual(host_addresses.addresses_of(names, is_own), expected, names)

    def test_only_a_broker_that_ran_before_has_other_ports(self) -> None:
        ports = {"port": 1, "peer_port": 2, "http_port": 3}
        self.assertTrue(has_other_ports(ports, {**ports, "peer_port": 4}))
        self.assertFalse(has_other_ports(ports, {**ports, "host": "other"}))
        self.assertFalse(has_other_ports({}, ports))


class Journal(unittest.TestCase):
    def test_removed_settings_are_found_in_each_spelling_but_not_in_comments(self) -> None:
        for extra in ["cluster.journal_wait_ms = 1", "[cluster]\n  'journal_wait_ms'=1", "cluster = {shards = 2, journal_wait_ms = 1}"]:
            self.assertEqual(removed_settings(extra, {}), ["cluster.journal_wait_ms in broker_extra_config"])
        self.assertEqual(
            removed_settings("[groups]\nalert_without_members = false", {"LOCKGATE_GROUPS__ALERT_WITHOUT_MEMBERS": True}),
            ["groups.alert_without_members in broker_extra_config", "LOCKGATE_GROUPS__ALERT_WITHOUT_MEMBERS in broker_environment"],
        )
        variable = "LOCKGATE_CLUSTER__ACCEPT_JOURNAL_LOSS"
        self.assertEqual(removed_settings("", {variable: False}), [f"{variable} in broker_environment"])
        self.assertEqual(removed_settings("# journal_wait_ms = 1\njournal_bytes = 1", {"KEY": "journal_wait_ms=1"}), [])

    def test_a_cluster_serves_without_a_broker_if_others_own_and_store_all_shards(self) -> None:
        def serves(**changes: object) -> bool:
            shard = {"owner": 2, "oldest_write_ms": 4999}
            status = {"brokers": [{"id": 1, "address": "a:1"}, {"id": 2, "address": "b:1"}], "shards": [shard, shard | changes]}
            return serves_without({"rc": 0, "stdout": json.dumps(status)}, "a:1")

        self.assertTrue(serves())
        self.assertFalse(serves(owner=1))
        self.assertFalse(serves(owner=None))
        self.assertFalse(serves(oldest_write_ms=5000))
        self.assertFalse(serves(waits_for=[{"address": "c:1"}]))
        self.assertFalse(serves_without({"rc": 1, "stdout": ""}, "a:1"))
        self.assertFalse(serves_without({"skipped": True}, "a:1"))

    def test_a_cluster_is_located_by_prefix_and_endpoint(self) -> None:
        self.assertEqual(cluster_location("s3://a/b/?region=x"), cluster_location("s3://a/b"))
        for other in ["s3://a/c", "s3://a/b?endpoint=http://store"]:
            self.assertNotEqual(cluster_location(other), cluster_location("s3://a/b"))

    def test_a_bucket_is_located_by_name_and_endpoint(self) -> None:
        for one, other, is_same in [
            ("s3://a/kafka", "s3://A/backup?region=x&env_prefix=B_", True),
            ("s3://a?endpoint=http://e/", "s3://a/b?endpoint=http%3A%2F%2Fe", True),
            ("az://account/a/kafka", "az://account/a/backup", True),
            ("az://account/a/kafka", "az://account/b/kafka", False),
            ("s3://a/kafka", "s3://a-backup/kafka", False),
            ("s3://a/kafka", "gs://a/kafka", False),
            ("s3://a/kafka", "s3://a/kafka?endpoint=http://e", False),
        ]:
            self.assertEqual(bucket_location(one) == bucket_location(other), is_same, (one, other))


class Formats(unittest.TestCase):
    def test_each_format_reads_any_text_as_it_was(self):
        generator = random.Random(SEED)
        for _attempt in range(2000):
            text = "".join(generator.choices("a =#'\"\\$`%\n\r\t\x7f\x85\u2028ö🔑", k=generator.randrange(8)))
            value = {text: [text, True, 1]}
            self.assertEqual(tomllib.loads("a = " + to_toml(value))["a"], value)
            self.assertEqual(yaml.safe_load(to_flow_yaml(value)), value)
            self.assertEqual(parse_environment(f"A={to_systemd(text)}\nB={to_systemd(1)}\n"), {"A": text, "B": "1"})

    def test_properties_have_javas_escapes(self):
        self.assertEqual(to_properties({"a b=": " 🔑\\ =", "c": True}), "a\\u0020b\\u003d=\\u0020\\ud83d\\udd11\\u005c =\nc=true\n")


class ExtraConfig(unittest.TestCase):
    OWN = 'http.tls = true\ncluster.url = "s3://a/b"\ncluster.zone = "a = b"\n'

    def test_any_tables_are_joined_with_the_roles_settings(self):
        generator = random.Random(SEED)
        for _attempt in range(200):
            expected = tomllib.loads(self.OWN) | {"top": 1}
            lines = ["top = 1"]
            for table in generator.sample(["cluster", "http", "log"], generator.randrange(4)):
                lines += [generator.choice(["[%s]", "  [ %s ] # mine"]) % table, "more = 2"]
                expected.setdefault(table, {})["more"] = 2
            extra = generator.choice(["\n", "\r\n"]).join(lines)
            self.assertEqual(tomllib.loads(with_extra_config(self.OWN, extra)), expected)

    def test_other_text_is_appended_as_it_is(self):
        extra = 'cluster.shards = 8\n[[listeners]]\nurl = "x"\n'
        self.assertEqual(with_extra_config(self.OWN, extra), self.OWN + extra + "\n")

    def test_a_setting_of_the_role_may_be_repeated_but_not_changed(self):
        self.assertEqual(tomllib.loads(with_extra_config(self.OWN, "[cluster]\nurl = 's3://a/b'")), tomllib.loads(self.OWN))
        with self.assertRaisesRegex(AnsibleFilterError, "sets cluster.url"):
            with_extra_config(self.OWN, '[cluster]\nurl = "s3://a/c"')


class Values(unittest.TestCase):
    def test_strings_mean_the_same_as_lists(self):
        for text in ["10.0.0.0/8,::1", "10.0.0.0/8, ::1", "[10.0.0.0/8, ::1]", '["10.0.0.0/8", "::1"]', ["10.0.0.0/8", "::1"]]:
            self.assertEqual(as_list(text), ["10.0.0.0/8", "::1"])
        self.assertEqual([as_list(value) for value in ("8081", 8081, "", "[]", None)], [["8081"], [8081], [], [], []])

    def test_sources_admit_addresses_of_their_family(self):
        self.assertTrue(admits(["db", "10.1.2.3/16"], "10.1.9.9") and admits(["::/0"], "fd00::1"))
        self.assertFalse(admits(["::/0", "10.1.0.0/16", "10.2.0.10"], "10.2.0.1") or admits(["0.0.0.0/0"], "fd00::1"))

    def test_ports_and_booleans_have_one_meaning(self):
        self.assertEqual([port for port in (1, "65535", 0, 65536, "022", "1e3", "22.0", True, "22\n") if is_port(port)], [1, "65535"])
        self.assertEqual([value for value in (False, "Yes", 0, "y", "flase", "") if is_boolean(value)], [False, "Yes", 0])


class Machine(unittest.TestCase):
    def test_connection_is_as_the_firewall_sees_it(self):
        expected = {"client": "10.0.0.1", "client_port": 5, "port": 2222, "loopback": False}
        self.assertEqual(parse_connection("::ffff:10.0.0.1 5 ::ffff:10.0.0.2 2222"), expected)
        self.assertEqual(parse_connection("fe80::1%eth0 5 fe80::2%eth0 22")["client"], "fe80::1")
        self.assertTrue(parse_connection("::1 5 ::1 22")["loopback"] and parse_connection("10.0.0.2 5 10.0.0.2 22")["loopback"])
        self.assertEqual([parse_connection(text) for text in ("", "UNKNOWN 65535 UNKNOWN 65535")], [{}, {}])

    def test_hidden_data_folders_are_refused_unless_a_drop_in_shows_them(self):
        folders = ["/home", "/srv/../root/kafka", "/var/tmp/kafka", "kafka", "/homes", "/srv/home"]
        self.assertEqual([folder for folder in folders if list(data_problems(folder, set()))], folders[:4])
        self.assertEqual([folder for folder in folders if list(data_problems(folder, {"ProtectHome"}))], folders[2:4])


class Lag(unittest.TestCase):
    def test_total_is_unknown_if_that_of_a_partition_is(self):
        groups = [
            {"group": "known", "offsets": [{"lag": 2}], "uncommitted": [{"lag": 3}]},
            {"group": "offline", "offsets": [{"lag": 0}, {"lag": None}]},
            {"group": "new", "offsets": []},
        ]
        for error, total_without_offsets in [(None, 0), ("offsets of group new: no coordinator", None)]:
            cli = mock.Mock(warnings=[], **{"run.return_value": groups, "attempt.return_value": (groups, error)})
            totals = {name: group["total"] for name, group in info.lag(cli).items()}
            self.assertEqual(totals, {"known": 5, "offline": None, "new": total_without_offsets})


class Readiness(unittest.TestCase):
    REASON = "10.0.0.4:9094 cannot be reached"
    UNIT = {"ActiveState": "active", "ExecMainStatus": "0", "Job": "", "StatusText": "ready"}

    def not_ready(self, settings, **unit):
        with mock.patch.object(broker_ready, "running_settings", return_value=settings):
            return broker_ready.not_ready(None, {**self.UNIT, **unit})

    def test_reason_is_the_text_of_readyz(self):
        class Broker(http.server.BaseHTTPRequestHandler):
            def do_GET(self):
                self.send_response_only(503)
                self.end_headers()
                self.wfile.write(f"{Readiness.REASON}\n".encode())

        with http.server.HTTPServer(("127.0.0.1", 0), Broker) as server:
            threading.Thread(target=server.handle_request, daemon=True).start()
            settings = {"http_port": server.server_port, "http_tls": False}
            self.assertEqual(self.not_ready(settings, ActiveState="activating", StatusText=""), self.REASON)

    def test_systemd_decides_without_an_answer(self):
        self.assertIsNone(self.not_ready({}))
        self.assertEqual(self.not_ready({}, StatusText=self.REASON), self.REASON)
        self.assertIsNotNone(self.not_ready({}, Job="7"), "the old process counts as ready during a restart")


class Settings(unittest.TestCase):
    def configuration(self, rng):
        """In the form that the role writes, or with sections."""
        host = rng.choice(["kafka", "10.0.0.1", "fd00::1"])
        address = lambda name: json.dumps(with_port(name, rng.randint(1, 65535)))
        url = json.dumps("s3://" + "".join(rng.choices('ab"\\#=[ é', k=6)))
        tables = {"http": [f"bind = {address('::')}", f"tls = {rng.choice(['true', 'false'])}"]}
        tables["cluster"] = [f"url={url} # comment", f"bind = {address('0.0.0.0')}", f"advertised = {address(host)}"]
        if rng.random() < 0.5:
            lines = [f"{name}.{line}" for name, table in tables.items() for line in table]
        else:
            lines = [line for name, table in tables.items() for line in [f"[{name}]", *table]]
        for name in rng.sample(["clients", "other", "third"], 3):
            lines += ["[[listeners]]", *rng.sample([f"name = '{name}'", f"bind = {address('::')}", f"advertised = {address(host)}"], 3)]
        return "\n".join(lines)

    def test_settings_are_those_that_a_toml_parser_reads(self):
        rng = random.Random(SEED)
        for _ in range(300):
            text = self.configuration(rng)
            config = tomllib.loads(text)
            clients = next(listener for listener in config["listeners"] if listener["name"] == "clients")
            host, http_port = split(clients["advertised"])[0], split(config["http"]["bind"])[1]
            expected = {
                "url": config["cluster"]["url"],
                "host": host,
                "port": split(clients["bind"])[1],
                "peer_port": split(config["cluster"]["bind"])[1],
                "peer_address": config["cluster"]["advertised"],
                "http_port": http_port,
                "http_tls": config["http"]["tls"],
                "metrics_address": with_port(host, http_port) if config["http"]["tls"] else None,
            }
            self.assertEqual(parse_settings(text), expected, text)

    def test_damaged_configurations_cause_no_exception(self):
        rng = random.Random(SEED + 1)
        for _ in range(2000):
            text = list(self.configuration(rng))
            for _ in range(rng.randint(1, 8)):
                text[rng.randrange(len(text))] = rng.choice(["", "\n", "true", "²", *"\"'[]\\:=."])
            self.assertIsInstance(parse_settings("".join(text)), (dict, type(None)))


if __name__ == "__main__":
    unittest.main()
