// What the pages show.
"use strict";

const assert = require("node:assert/strict");
const { readFileSync } = require("node:fs");
const { HOSTILE, PASSWORD, shell } = require("./data");

// From the console's own table, so that a new page is tested, too.
const ROUTES = readFileSync(`${__dirname}/../../broker/console/src/pages/mod.rs`, "utf8");
const PAGES = [...ROUTES.matchAll(/Route::get\(\s*"([\w-]*)"/g)].map((match) => match[1]);
const DOWNLOADS = ["download", "records-download", "schema-download", "client-ca"];

module.exports = {
  async "topics have sizes, configs and access"({ admin }) {
    assert.match(await admin.visit("topics", { sort: "size" }), /clicks\t8\t[\d.]+ [KM]iB/);
    await admin.inspect("topics");
    assert.match(await admin.follow("orders"), /"customer": "c-37"/);
    await admin.inspect("records");
    assert.match(await admin.follow("Details"), /retention.ms\t1d default: 7d/);
    assert.ok((await admin.rows("Partitions")).some((row) => /^[1-9][\d.]* (Ki)?B$/.test(row[2])));
    const configs = await admin.rows("Configuration");
    assert.match(configs[0][1], /default: /);
    assert.match(configs.at(-1)[1], /no effect/);
    assert.doesNotMatch(configs.find(([name]) => name === "acknowledge")[1], /default/);
    assert.equal(configs.find(([name]) => name === "max.compaction.lag.ms")[1], "unlimited");
    await admin.inspect("topic");
    assert.match(await admin.follow("Access"), /User:billing\tyes\tno[^]*Allow Read/);
    await admin.inspect("access");
    await admin.visit("topic", { topic: "missing" }, 404);
    await admin.inspect("error");
  },

  async "the chart of errors leads to the client"({ admin }) {
    shell(`
      lockgate topic create tiny --config max.message.bytes=10
      echo too-large | lockgate produce tiny || true
      lockgate topic delete tiny --yes`);
    await admin.visit("");
    await admin.page.getByText(/refused batches: \d/).click({ timeout: 120_000 });
    await admin.follow("Latest error");
    await admin.inspect("connections");
    await admin.visit("connections", { search: "topic tiny" });
    assert.match(await admin.follow(await admin.page.innerText("#clients td a")), /Latest error, [\dms ]+ ago: Produce MESSAGE_TOO_LARGE, topic tiny/);
    await admin.inspect("client");
    await admin.follow("Clients");
    await admin.follow("Connections");
    const connections = (await admin.rows("Clients")).map((row) => Number(row[5]));
    assert.deepEqual(connections, [...connections].sort((one, other) => other - one));
  },

  async "clients have rates, and a page each"({ admin }) {
    await admin.visit("connections", { sort: "requests" });
    const rates = (await admin.rows("Clients")).map((row) => parseFloat(row[1].replaceAll(",", "")) || 0);
    assert.ok(rates[0] > 0, `${rates}`);
    assert.deepEqual(rates, [...rates].sort((one, other) => other - one));

    await admin.follow("shop");
    const [[api, total]] = await admin.rows("Requests");
    const [[, rate]] = await admin.rows("Activity");
    // The shop writes to three brokers, at most every 400 ms.
    assert.equal(api, "Produce");
    assert.ok(parseFloat(rate) < 15 && Number(total.replaceAll(",", "")) > 15, `${rate} of ${total}`);

    await admin.follow("Clients");
    await admin.follow(HOSTILE);
    assert.equal(await admin.page.innerText("h1"), HOSTILE);
    await admin.inspect("hostile-client");
    await admin.visit("client", { client_id: "missing" }, 404);
  },

  async "the sidebar has groups, and is a menu on a phone, also without scripts"({ open }) {
    const tab = await open(undefined, { javaScriptEnabled: false });
    await tab.logIn("billing", PASSWORD);
    const links = tab.page.getByRole("group", { name: "Data" }).getByRole("link");
    assert.deepEqual(await links.allInnerTexts(), ["Topics", "Schemas"]);

    await tab.page.setViewportSize({ width: 400, height: 800 });
    assert.equal(await links.count(), 0);
    await tab.page.getByRole("button", { name: "Menu" }).click();
    assert.match(await tab.follow("Groups"), /billing/);
    await tab.page.close();
  },

  async "mirrors show their lag"({ admin }) {
    shell(`
      lockgate mirror create copy --from self --topic numbers --topic-prefix copy-
      lockgate mirror wait copy --until caught-up --timeout 120`);
    assert.match(await admin.visit("mirrors"), /copy\tmirroring\t\S+\t1\t0\t/);
    await admin.inspect("mirrors");
    assert.match(await admin.follow("copy"), /copy-numbers\tnumbers\tmirroring\t\d+\t0\t/);
    await admin.inspect("mirror");
    await admin.visit("mirror", { mirror: "missing" }, 404);
    shell(`
      lockgate mirror failover copy --yes
      lockgate mirror delete copy --yes
      lockgate topic delete copy-numbers --yes`);
  },

  async "names stay text"({ admin }) {
    for (const path of ["records", "topic-access", "namespaces", "users", "acls", "quotas", "connections", "groups"]) {
      assert.ok((await admin.visit(path, { topic: "unusual" })).includes(HOSTILE), path);
      await admin.inspect(`hostile-${path}`);
    }
    await admin.follow(HOSTILE);
    assert.equal(await admin.page.title(), `${HOSTILE} · production · Lockgate`);
    const [[clientId, , assignment]] = await admin.rows("Members");
    assert.deepEqual([clientId, assignment], [HOSTILE, "unusual: 0"]);
    await admin.inspect("hostile-group");
    await admin.visit("topics", { search: HOSTILE });
    assert.equal(await admin.page.inputValue("[name=search]"), HOSTILE);
    await admin.visit("records", { topic: HOSTILE }, 404);
  },

  async "every page takes hostile fields, and shows nothing to a user without rights"({ admin, open }) {
    assert.ok(PAGES.length >= 25, `${PAGES}`);
    shell("lockgate user create --password-file password guest");
    const guest = await open();
    await guest.logIn("guest", PASSWORD);
    const existing = { topic: "orders", partition: 0, offset: 0, part: "value", group: "billing", subject: "orders-value", mirror: "copy", kind: "empty-topic", preview: 1 };
    const hostile = (names) => Object.fromEntries(names.split(" ").map((name) => [name, HOSTILE]));
    const requests = [
      [guest, existing],
      [admin, hostile("topic group subject mirror kind user search")],
      [admin, { ...existing, ...hostile("key text value headers schema references to user search sort done") }],
    ];
    for (const path of PAGES) {
      for (const [tab, query] of requests) {
        const url = `${tab.root}/${path}?${new URLSearchParams(query)}`;
        const response = await (DOWNLOADS.includes(path) ? tab.page.request.get(url) : tab.page.goto(url));
        assert.ok(response.status() < 500, `${path}: ${await response.text()}`);
        await tab.text();
        if (tab === guest) assert.doesNotMatch(await response.text(), /order-\d|customer|clicks|payments|analytics|zone-\d|User:billing/, path);
      }
    }
    await guest.page.close();
  },

  async "a user sees and does only what ACLs allow"({ open }) {
    const tab = await open();
    assert.match(await tab.logIn("billing", PASSWORD), /need Describe on the cluster/);
    assert.doesNotMatch(await tab.follow("Topics"), /Create a topic/);
    assert.deepEqual((await tab.rows("Topics")).map((row) => [row[0], row[2] === "needs Read"]), [["orders", false], ["payments", true]]);
    assert.match(await tab.follow("orders"), /order-11/);
    assert.doesNotMatch(await tab.follow("Details"), /retention|Delete/);
    await tab.follow("Groups");
    assert.deepEqual((await tab.rows("Groups")).map((row) => row.slice(0, 2)), [["billing", "12"]]);
    assert.doesNotMatch(await tab.follow("billing"), /numbers|Reset|\b132\b/);
    for (const path of ["records", "topic-access", "group", "mirrors", "mirror", "namespaces", "users", "acls", "quotas", "connections", "client"]) await tab.visit(path, { topic: "payments", group: "analytics" }, 403);
    for (const topic of ["clicks", "missing"]) await tab.visit("topic", { topic }, 403);
    const acl = { principal: "billing", permission: "Allow", operation: "Read", type: "Topic", name: "ord", pattern: "Prefixed" };
    const form = { ...acl, topic: "orders", group: "billing", user: "billing", password: PASSWORD, key: "producer_byte_rate", config: "retention.ms", value: 1 };
    for (const kind of "create-topic configure-topic add-partitions empty-topic delete-topic reset-offsets delete-group set-password delete-user create-acl delete-acl set-quota".split(" ")) {
      assert.equal(await tab.post("change", { kind, ...form }), 403, kind);
    }
  },

  async "groups have members and lag"({ admin }) {
    assert.match(await admin.visit("groups"), /billing\t132\t[\dhms ]+\tEmpty/);
    await admin.visit("group", { group: "billing" });
    assert.match((await admin.rows("Offsets"))[0].join(), /^numbers,0,120,\d+[hm]( \d+[ms])?,0,120,Move$/);
    assert.match(await admin.visit("group", { group: "analytics" }), /Stable[^]*clicks: 0, 1, 2, 3, 4, 5, 6, 7/);
    assert.match(await admin.text(), /Latest rebalances[^]*at 127.0.0.1\) joined/);
    await admin.inspect("group");
    await admin.page.setViewportSize({ width: 400, height: 800 });
    const lag = await admin.page.locator("#offsets").locator("[data-label=Lag]").first().boundingBox();
    assert.ok(lag.x + lag.width < 385, "the lag is out of sight");
    await admin.page.setViewportSize({ width: 1280, height: 800 });
  },

  async "the overview is live, and reports a lost broker with its runbook"({ admin, stopClients }) {
    // The scenario with a share group has rejected a record without a dead letter topic.
    const alerts = (await admin.visit("", { minutes: 15 })).match(/Lockgate[A-Z]\w+/g) ?? [];
    assert.deepEqual(alerts.filter((name) => name !== "LockgateShareRecordsDiscarded"), []);
    assert.deepEqual((await admin.rows("Brokers")).map((row) => row[1]).sort(), ["zone-0", "zone-1", "zone-2"]);
    assert.ok((await admin.rows("Shards")).every((row) => /^broker \d/.test(row[1])));
    const points = await admin.page.locator("polyline").first().getAttribute("points");
    await admin.inspect("hostile-overview");
    const lost = parseInt((await admin.rows("Brokers")).find((row) => row[1] === "zone-2")[0]);
    await stopClients();
    process.kill(Number(process.env.LAST_BROKER), "SIGKILL");
    await admin.page.locator("#LockgateBrokerGone summary").click({ timeout: 120_000 });
    assert.match(await admin.page.innerText("#LockgateBrokerGone li bdi"), new RegExp(`^broker ${lost} at [\\d.:]+$`));
    assert.match(await admin.page.innerText("details[open] p"), /broker/);
    // The alert can come before the next sample.
    await admin.page.locator(`figure:first-child polyline[points="${points}"]`).waitFor({ state: "detached", timeout: 120_000 });
    assert.notEqual(await admin.page.locator("polyline").first().getAttribute("points"), points);
    assert.ok(await admin.page.locator("#LockgateBrokerGone details[open] summary:focus").isVisible(), "a refresh has closed the runbook");
    await admin.inspect("alert");
  },
};
