// Logins to the console, and refused requests.
"use strict";

const assert = require("node:assert/strict");
const { spawn } = require("node:child_process");
const { createHash } = require("node:crypto");
const { once } = require("node:events");
const { createServer } = require("node:http");
const { text } = require("node:stream/consumers");
const { HOSTILE, PASSWORD, range, shell } = require("./data");

async function useOnce(open, link) {
  const [first, second] = [await open(new URL(link).origin), await open(new URL(link).origin)];
  await first.page.goto(link, { waitUntil: "commit" });
  await first.page.getByRole("heading", { name: "Brokers" }).waitFor();
  await second.page.goto(link, { waitUntil: "commit" });
  await second.page.getByText("This link was used already").waitFor();
  await second.visit("topics", {}, 401);
  return first;
}

// Hands out TOKEN if the verifier fits the challenge.
function startIssuer() {
  let asked;
  return createServer(async (request, response) => {
    if (request.url.startsWith("/authorize?")) {
      asked = new URL(request.url, "http://localhost").searchParams;
      return response.setHeader("content-type", "text/html").end(`<a href="${asked.get("redirect_uri")}?code=granted&state=${asked.get("state")}">Agree</a>`);
    }
    const form = new URLSearchParams(await text(request));
    const challenge = createHash("sha256").update(form.get("code_verifier") ?? "").digest("base64url");
    const fits = challenge === asked.get("code_challenge") && form.get("code") === "granted" && form.get("client_id") === "console";
    response.end(JSON.stringify(fits && form.get("redirect_uri") === asked.get("redirect_uri") ? { access_token: process.env.TOKEN } : { error: "invalid_grant" }));
  }).listen(process.env.ISSUER_PORT, "127.0.0.1");
}

module.exports = {
  async "a keyboard is enough, without scripts"({ open }) {
    const tab = await open(undefined, { javaScriptEnabled: false });
    const press = (keys) => Promise.all([tab.page.waitForEvent("load"), keys.reduce((last, key) => last.then(() => tab.page.keyboard.press(key)), Promise.resolve())]);
    await tab.visit("", {}, 401);
    await tab.page.locator("[name=user]:focus").waitFor();
    await press([..."billing", "Tab", ...PASSWORD, "Enter"]);
    await press(["Tab", "Tab", "Tab", "Tab", "Enter"]);
    assert.equal(await tab.page.innerText("h1"), "Topics");
  },

  async "a session ends with its logout, and with its password"({ open }) {
    const tab = await open();
    await tab.logIn(HOSTILE, PASSWORD);
    const cookies = await tab.page.context().cookies();
    assert.deepEqual(cookies.map((cookie) => [cookie.httpOnly, cookie.sameSite, cookie.secure]), [[true, "Strict", tab.origin.startsWith("https:")]]);
    await tab.follow("Log out");
    await tab.page.context().addCookies(cookies);
    assert.match(await tab.logIn(HOSTILE, PASSWORD), /Overview/);
    shell('lockgate user create -- "$HOSTILE"', `new ${PASSWORD}`);
    await tab.visit("topics", {}, 401);
    assert.match(await tab.logIn(HOSTILE, PASSWORD), /password is wrong/);
    await tab.inspect("login");
    const statuses = await Promise.all(range(6).map(() => tab.post("login", { user: HOSTILE, password: "wrong" })));
    assert.deepEqual(statuses.sort(), [401, 401, 401, 401, 429, 429]);
  },

  async "other ports do not get the cookie, and bookmarks lead to the session"({ t, open }) {
    const other = createServer((request, response) => response.end(`cookies: ${request.headers.cookie ?? "none"}`)).listen(0, "127.0.0.1");
    t.after(() => other.close().closeAllConnections());
    const [tab] = await Promise.all([open(), once(other, "listening")]);
    await tab.logIn("billing", PASSWORD);
    const root = tab.root;
    for (const path of ["/", ...["", "/topics", "/~"].map((rest) => process.env.CONSOLE_ROOT + rest)]) {
      const response = await tab.page.goto(`http://127.0.0.1:${other.address().port}${path}`);
      assert.equal(await response.text(), "cookies: none");
    }
    for (const bookmark of ["", "/~of-another-session"]) {
      await tab.page.goto(`${tab.base}${bookmark}/topic?topic=orders`, { waitUntil: "commit" });
      await tab.page.getByRole("heading", { name: "orders" }).waitFor();
      assert.equal(tab.page.url(), `${root}/topic?topic=orders`);
    }
  },

  async "a link from a chat leads to its page, through the login, and never to another site"({ t, open }) {
    const tab = await open();
    await tab.visit("~of-another-session/topic", { topic: "orders" }, 401);
    assert.match(await tab.text(), /sticky sessions/);
    for (const password of ["wrong", PASSWORD]) {
      await tab.fill({ user: "billing", password });
      await tab.follow("Log in");
    }
    const link = tab.page.url();
    assert.equal(link, `${tab.root}/topic?topic=orders`);
    const chat = createServer((_, response) => response.setHeader("content-type", "text/html").end(`<a href="${link}">Look</a>`)).listen(0, "127.0.0.1");
    t.after(() => chat.close().closeAllConnections());
    await once(chat, "listening");
    await tab.page.goto(`http://localhost:${chat.address().port}/`);
    await tab.page.getByText("Look").click();
    await tab.page.getByRole("heading", { name: "orders" }).waitFor();
    const options = { form: { user: "billing", password: PASSWORD, next: "//other.example" }, headers: { origin: tab.origin }, maxRedirects: 0 };
    assert.match((await tab.page.request.post(`${tab.base}/login`, options)).headers().location, /^\/\w+\/~[\w-]+$/);
  },

  async "other hosts and origins are refused"({ admin }) {
    for (const origin of ["http://127.0.0.1:1", "null", ""]) assert.equal(await admin.post("change", { kind: "delete-topic", topic: "orders" }, origin), 403);
    const status = async (url) => (await admin.page.request.get(url, { headers: { host: "other.example" } })).status();
    assert.equal(await status(`${admin.base}/`), 421);

    // The metrics take any host name. Behind a proxy they need their token, also on loopback.
    const isBehindProxy = admin.origin.startsWith("https:");
    assert.equal(await status(process.env.METRICS), isBehindProxy ? 401 : 200);
  },

  async "a link works once, at the broker and through SSH"({ t, open }) {
    await useOnce(open, shell("lockgate console --link").trim());
    const proxy = spawn("lockgate", ["console", "--ssh", process.env.SSH_HOST], { stdio: ["ignore", "pipe", "inherit"] });
    t.after(() => proxy.kill());
    const tab = await useOnce(open, `${await once(proxy.stdout, "data")}`.trim());
    assert.match(await tab.visit("records", { topic: "orders" }), /"customer": "c-37"/);
    await tab.visit("change", { kind: "create-topic", topic: "shipments", preview: 1 });
    assert.match(await tab.follow("Confirm"), /The change is done/);
    assert.match(shell("lockgate topic list"), /shipments/);
  },

  async "single sign-on uses the authorization code with PKCE"({ t, open }) {
    const issuer = startIssuer();
    t.after(() => issuer.close().closeAllConnections());
    const tab = await open();
    await tab.visit("topics", { search: "ord" }, 401);
    await tab.page.getByText("Use single sign-on").click();
    await tab.page.getByText("Agree").waitFor();
    assert.equal(await tab.post("oauth", { code: "granted", state: "of another browser" }), 401);
    await tab.page.getByText("Agree").click();
    assert.equal(await tab.page.innerText("header bdi"), "app");
    assert.equal(tab.page.url(), `${tab.root}/topics?search=ord`);
    tab.problems = tab.problems.filter((problem) => !problem.startsWith(`http://localhost:${process.env.ISSUER_PORT}/`));
    await tab.visit("topics");
    assert.deepEqual((await tab.rows("Topics")).map((row) => row[0]), ["orders"]);
  },
};
