// The pages of schemas: subjects, versions, differences, and the check of a new schema.
"use strict";

const assert = require("node:assert/strict");
const { readFileSync, writeFileSync } = require("node:fs");
const { HOSTILE, PASSWORD, shell } = require("./data");

const record = (name, fields, more = {}) => ({ type: "record", name, ...more, fields });
const MONEY = record("Money", [{ name: "cents", type: "long" }]);
const FIELDS = [{ name: "id", type: "long" }, { name: "customer", type: "string" }, { name: "lines", type: "int" }];
const DUE = { name: "due", type: ["null", "string"], default: null };
const SECOND = record("Bill", [...FIELDS, DUE]);
const THIRD = record("Bill", [...FIELDS.slice(0, 2), { name: "lines", type: "long" }, DUE, { name: "total", type: ["null", "Money"], default: null }]);

const lines = async (tab, selector) => (await tab.page.locator(`.listing ${selector}`).allTextContents()).map((line) => line.trim());
const subjects = async (tab) => (await tab.rows("Subjects")).map((row) => row[0]);

async function check(tab, fields) {
  await tab.fill(fields);
  return tab.follow("Check the schema");
}

function register() {
  const hostile = (doc) => record("Note", [{ name: "text", type: "string", doc }], { doc: HOSTILE });
  const schemas = { money: MONEY, first: record("Bill", FIELDS), second: SECOND, third: THIRD, tame: hostile(""), wild: hostile(HOSTILE) };
  for (const [name, schema] of Object.entries(schemas)) writeFileSync(`${name}.avsc`, JSON.stringify(schema));
  writeFileSync("click.proto", `syntax = "proto3";\nmessage Click { string page = 1; }\n`);
  shell(`
    lockgate schema register money money.avsc
    for file in first second; do lockgate schema register bills-value $file.avsc; done
    lockgate schema register bills-value third.avsc --reference Money=money
    lockgate schema register clicks-value click.proto --compatibility FULL
    for file in tame wild; do lockgate schema register -- "$HOSTILE" $file.avsc; done`);
}

module.exports = {
  async "subjects have versions and differences"({ admin }) {
    register();
    await admin.visit("schemas");
    const rows = (await admin.rows("Subjects")).map(([name, type, version, , level]) => [name, type, version, level].join(" "));
    for (const row of ["clicks-value PROTOBUF 1 FULL", "bills-value AVRO 3 BACKWARD"]) assert.ok(rows.includes(row), rows.join());
    await admin.inspect("schemas");
    await admin.visit("schemas", { search: "BILLS" });
    assert.deepEqual(await subjects(admin), ["bills-value"]);
    const id = (await admin.rows("Subjects"))[0][3];
    await admin.fill({ id });
    await admin.follow("Open");
    assert.deepEqual(JSON.parse((await lines(admin, "code")).join("")), THIRD);
    assert.deepEqual(await admin.rows("References"), [["Money", "money", "1"]]);
    await admin.inspect("schema");
    const [download] = await Promise.all([admin.page.waitForEvent("download"), admin.page.getByRole("link", { name: "Download" }).click()]);
    assert.deepEqual([download.suggestedFilename(), JSON.parse(readFileSync(await download.path()))], [`schema-${id}.avsc`, THIRD]);

    assert.match(await admin.follow("Differences"), /Reference added: Money, version 1 of money/);
    assert.deepEqual(await lines(admin, "del"), ['"type": "int"']);
    assert.match((await lines(admin, "ins")).join(""), /^"type": "long".*"name": "total"/);
    await admin.inspect("schema-diff");
    await admin.fill({ from: "2", to: "1" });
    await admin.follow("Compare");
    assert.deepEqual(await lines(admin, "ins"), []);
    assert.ok((await lines(admin, "del")).includes('"name": "due",'));

    await admin.follow("Versions");
    await admin.fill({ version: "2" });
    assert.match(await admin.follow("Show"), /the latest is 3/);
    await admin.follow("Compare with version 1");
    assert.ok((await lines(admin, "ins")).includes('"name": "due",'));

    assert.match(await admin.visit("schema", { subject: "clicks-value" }), /string page = 1;/);
    assert.match(await admin.follow("Differences"), /only one version/);
    await admin.follow("Topic");
    assert.equal(await admin.page.innerText("h1"), "clicks");
    for (const query of [{ subject: "missing" }, { subject: "money", version: 9 }, { id: 999_999 }]) await admin.visit("schema", query, 404);
    await admin.visit("schema-diff", { subject: "bills-value", from: "first" }, 400);
  },

  async "a new schema is checked, and not stored"({ admin }) {
    await admin.visit("schema-check", { subject: "bills-value" });
    assert.match(await check(admin, {}), /already version 3/);
    const schema = JSON.stringify(record("Bill", [...THIRD.fields, { name: "payer", type: "string" }]), null, 2);
    assert.match(await check(admin, { schema }), /not compatible:[^]*payer[^]*Differences from version 3/);
    assert.ok((await lines(admin, "ins")).includes('"name": "payer",'));
    await admin.inspect("schema-check");
    assert.match(await check(admin, { level: "FORWARD" }), /is compatible at the level FORWARD/);
    assert.match(await check(admin, { references: "\nMoney" }), /Line 2 of the references/);
    assert.match(await check(admin, { references: "" }), /Invalid schema.*Money/);
    assert.equal(await admin.page.inputValue("[name=schema]"), schema);
    assert.match(await check(admin, { schema: JSON.stringify(SECOND) }), /already version 2[^]*older version/);

    await admin.visit("schemas");
    await admin.follow("Check a schema");
    assert.match(await check(admin, { subject: "fresh", type: "JSON", schema: '{"type": "object"}' }), /The schema is valid/);
    assert.match(await check(admin, { schema: "{" }), /Invalid schema/);
    assert.deepEqual(JSON.parse(shell("lockgate --json schema list bills-value")).length, 3);
    await admin.visit("schema", { subject: "fresh" }, 404);
  },

  async "subjects and schemas stay text"({ admin }) {
    const quoted = JSON.stringify(HOSTILE);
    await admin.visit("schemas");
    assert.ok((await admin.follow(HOSTILE)).includes(quoted));
    assert.equal(await admin.page.innerText("h1"), HOSTILE);
    await admin.inspect("hostile-schema");
    await admin.follow("Differences");
    assert.deepEqual(await lines(admin, "ins"), [`"doc": ${quoted}`]);
    await admin.follow("Check");
    const schema = `</textarea>${HOSTILE}`;
    assert.ok((await check(admin, { schema, references: `</textarea>=${HOSTILE}x` })).includes(`${HOSTILE}x`));
    assert.deepEqual([await admin.page.inputValue("[name=subject]"), await admin.page.inputValue("[name=schema]")], [HOSTILE, schema]);
    await admin.inspect("hostile-schema-check");
  },

  async "a user sees only the subjects that ACLs allow"({ admin, open }) {
    const idOf = async (subject) => (await admin.visit("schemas", { search: subject }), (await admin.rows("Subjects"))[0][3]);
    const acl = "--principal User:billing --operation Describe --subject bills-value";
    shell(`lockgate acl create ${acl}`);
    const tab = await open();
    await tab.logIn("billing", PASSWORD);
    // The ACL may reach the console's broker a moment later.
    do await tab.visit("schemas");
    while (!(await subjects(tab)).includes("bills-value"));
    assert.deepEqual(await subjects(tab), ["bills-value", "orders-value"]);
    await tab.follow("bills-value");
    const referenced = await tab.follow("money");
    assert.match(referenced, /a schema that you may read refers to it[^]*"cents"/);
    assert.doesNotMatch(referenced, /Compatibility|Differences/);
    await tab.inspect("schema-reference");
    for (const subject of ["clicks-value", "missing"]) {
      for (const path of ["schema", "schema-diff", "schema-check", "schema-download"]) await tab.visit(path, { subject }, 403);
      assert.equal(await tab.post("schema-check", { subject, type: "AVRO", schema: '"int"' }), 403);
    }
    await tab.visit("schema-diff", { subject: "money" }, 403);
    const id = await idOf("clicks-value");
    for (const path of ["schema", "schema-download"]) assert.doesNotMatch(await tab.visit(path, { id }, 403), /clicks/);
    await tab.visit("schema-check", { subject: "bills-value" });
    assert.match(await check(tab, { references: "Click=clicks-value" }), /needs Describe on Subject 'clicks-value'/);

    shell(`lockgate acl delete --yes ${acl}; lockgate schema delete --yes clicks-value`);
    assert.match(await admin.visit("schema", { id }), /This version is deleted[^]*string page = 1;/);
  },
};
