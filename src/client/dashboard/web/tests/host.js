// The dashboard of a single host.

import assert from "node:assert/strict";
import { readFileSync, writeFileSync } from "node:fs";
import { after, afterEach, before, test } from "node:test";

import {
  act,
  compose,
  eventually,
  link,
  look,
  openTab,
  region,
  reveal,
  sh,
  shows,
  startBrowser,
  startUi,
} from "./support.js";

const MARKUP = "<img src=x onerror=alert(1)>";
let ui, browser, page;

before(async () => {
  ui = await startUi(["ui", "--no-open"]);
  browser = await startBrowser();
  page = await openTab(browser, ui.url);
});
after(() => (ui.stop(), browser.close()));
afterEach(() => assert.deepEqual(page.faults.splice(0), []));

test("an empty host says how to start, and then shows a project without a reload", async () => {
  await shows(page, "Nothing runs here yet");
  assert.equal(page.url(), `${ui.origin}/`);
  await look(page, "empty");
  sh(`${compose} up -d`);
  await shows(page, "1 node · 4 services · 4/4 running");
});

test("failures come first, with their reasons", async () => {
  sh(`orc run -d --name migrate example/busybox:1 sh -c 'exit 3'
      orc run -d --init --name sick --health-cmd 'echo disk is full; exit 1' --health-interval 1s --health-retries 1 example/busybox:1 sleep 1d`);
  const problems = region(page, "Needs attention");
  await shows(problems, "Exited with code 3");
  await shows(problems, "Is unhealthy: last probe: disk is full");
  await shows(region(page, "Projects"), / [KM]iB$/);
  await shows(region(page, "Host"), /iB free of/);
  await look(page, "overview");
  await link(page, "sick").click();
  await link(page, "Why").click();
  await shows(page, "sick is unhealthy: last probe: disk is full");
  await look(page, "container-why");
  await act(page, "Remove", "sick");
  await shows(page, "This container does not exist");
});

test("a project has its graph and port links, and scales", async () => {
  await page.goto(`${ui.origin}/projects/shop`);
  await link(page, "api: Running").waitFor();
  assert.equal(await page.locator("path.depends").count(), 3);
  assert.equal(await page.locator("path.member").count(), 5);
  assert.equal(await link(page, "8080").getAttribute("href"), "http://localhost:8080/");
  await shows(region(page, "Routes"), "http://shop.localhost/");
  await look(page, "project");
  const first = sh("orc inspect -f '{{.Id}}' shop-api-1");
  await act(page, "Scale", "api", 3);
  await shows(link(page, "api: Running"), "3/3 ready");
  assert.equal(sh("orc inspect -f '{{.Id}}' shop-api-1"), first);
});

test("routes show their request rate and latency", async () => {
  sh("curl -s -H 'Host: shop.localhost' '127.0.0.1/?[1-30]'");
  await link(page, "Routes").click();
  assert.equal(await link(page, "http://shop.localhost/").getAttribute("href"), "http://shop.localhost/");
  await shows(page.getByRole("row").filter({ hasText: "shop/web" }), /^[0-9.]+ ms$/);
  await look(page, "routes");
  await page.goBack();
});

test("the graph has room for its edges, and a scheduled service shows its next run", async () => {
  const service = (rest) => `{image: "example/busybox:1", init: true, command: sleep 1d, ${rest}}`;
  const job = service('x-orc-schedule: "@every 330m"');
  // Its edge to the network passes above db.
  const web = service("depends_on: [db]");
  sh(`echo 'services: {db: ${service("")}, job: ${job}, web: ${web}}' | orc compose -p cron -f - up -d`);
  await page.goto(`${ui.origin}/projects/cron`);
  await link(page, "job: Scheduled").waitFor();
  const overflow = await page.locator(".graph svg").evaluate((svg) => {
    const [drawn, view] = [svg.getBBox(), svg.viewBox.baseVal];
    return Math.max(0, view.y - drawn.y, drawn.y + drawn.height - view.y - view.height);
  });
  assert.equal(overflow, 0);
  await shows(link(page, "job: Scheduled"), "next run in 5h");
  await shows(region(page, "Services"), "next run in 5h");
  sh("orc compose -p cron down");
});

test("a refused port needs attention, and an idle service is not stopped", async () => {
  const service = (route) => `{image: "example/busybox:1", init: true, command: httpd -f, x-orc-route: {${route}}}`;
  const wrong = service("host: a.localhost, port: 8000");
  const rare = service("host: b.localhost, port: 80, idle_timeout: 1s");
  sh(`echo 'services: {wrong: ${wrong}, rare: ${rare}}' | orc compose -p blog -f - up -d`);
  await page.goto(ui.origin);
  await shows(region(page, "Needs attention"), "port 8000 refuses connections");
  await page.goto(`${ui.origin}/projects/blog`);
  await shows(region(page, "Services"), "Idle");
  await shows(region(page, "Containers"), "Idle");
  sh("orc compose -p blog down");
  await shows(page, "This project has no containers");
  await page.getByRole("button", { name: "Start project blog" }).click();
  // The refused port fails the revision a moment after it is deployed.
  await shows(page, /Start project blog: (done|warning: revision 1 has the status `failed`)$/);
  await link(page, "wrong: Running").waitFor();
  sh("orc compose -p blog down");
  await page.goto(`${ui.origin}/projects/shop`);
});

test("a destructive action asks first, and works from the keyboard", async () => {
  await page.getByRole("button", { name: "Stop cache", exact: true }).press("Enter");
  await page.getByRole("dialog").waitFor();
  await look(page, "confirm");
  await page.keyboard.press("Escape");
  await page.getByRole("dialog").waitFor({ state: "detached" });
  assert.equal(sh("orc inspect -f '{{.State.Status}}' shop-cache-1"), "running");
  await act(page, "Stop", "cache");
  await link(page, "cache: Stopped").waitFor();
  await page.getByRole("button", { name: "Start cache", exact: true }).click();
  await link(page, "cache: Running").waitFor();
});

test("revisions show their differences, and roll back", async () => {
  sh(`RELEASE=two ${compose} up -d`);
  await link(page, "Revisions").click();
  for (const [line, value] of [
    [page.locator("ins").filter({ hasText: "RELEASE:" }), "two"],
    [page.locator("del").filter({ hasText: "RELEASE:" }), "one"],
  ]) {
    await reveal(line);
    await shows(line, new RegExp(`^${value}$`));
  }
  assert.doesNotMatch(await (await ui.api("revisions?project=shop")).text(), /hunter2/);
  await look(page, "revisions");
  await act(page, "Roll back", "shop to revision 1");
  assert.equal(sh("orc exec shop-web-1 sh -c 'echo $RELEASE'"), "one");
  assert.equal(sh("orc exec shop-db-1 sh -c 'echo $DB_PASSWORD'"), "hunter2");
});

test("a service that is removed or scaled to zero stays part of its project", async () => {
  await page.goto(`${ui.origin}/projects/shop`);
  await act(page, "Remove", "cache");
  await link(page, "cache: Running").waitFor({ state: "detached" });
  await page.getByRole("button", { name: "Start project shop", exact: true }).click();
  await shows(page, "Start project shop: done");
  await link(page, "cache: Running").waitFor();
  await act(page, "Scale", "cache", 0);
  await shows(region(page, "Scaled to zero"), "cache");
  await act(page, "Scale", "api", 2);
  await link(page, "Revisions").click();
  await shows(page, /^api \(replicas\)$/);
  await link(page, "Services").click();
  await act(page, "Scale", "cache", 1);
  await link(page, "cache: Running").waitFor();
});

test("logs are live and searchable, and continue after a daemon restart", async () => {
  const say = (text) => sh(`orc exec shop-web-1 sh -c 'echo "${text}" >/proc/2/fd/1'`);
  await page.goto(`${ui.origin}/containers/shop-web-1`);
  const log = page.getByRole("log");
  await shows(log, "GET /cart/1 200 one");
  say("needle (one)");
  await shows(log, "needle (one)");
  await look(page, "container-logs");
  await page.keyboard.press("/");
  await page.keyboard.type("NEEDLE (");
  await shows(log.locator("mark"), "needle (");
  assert.equal(await log.locator("time").count(), 1);
  sh("orc daemon stop");
  await shows(page.getByRole("alert"), "Reconnecting");
  await look(page, "disconnected");
  say("needle (two)");
  await shows(log, "two)");
  assert.equal(await log.locator("time").count(), 2);
  await page.getByRole("alert").first().waitFor({ state: "detached" });
});

test("the terminal runs a shell of the right size, which ends with the page", async () => {
  await page.goto(`${ui.origin}/containers/shop-db-1?tab=terminal`);
  const screen = page.locator(".xterm-rows");
  await shows(screen, "#");
  await page.keyboard.type("printf '\\033[38;2;255;0;0m%s\\033[m\\n' $((6 * 7))x; stty size; sleep 4242\n");
  await shows(screen, /^42x$/);
  assert.equal(await screen.getByText(/^42x$/).evaluate((span) => span.style.color), "rgb(255, 0, 0)");
  await shows(screen, new RegExp(`^${await screen.locator("> div").count()} 1\\d\\d$`));
  await look(page, "terminal");
  await link(page, "Events").click();
  await shows(page, "exec_start");
  await look(page, "container-events");
  await eventually(() => assert.doesNotMatch(sh("orc top shop-db-1"), /4242| sh$/m));
});

test("configuration hides secret values, and metrics are charted", async () => {
  await link(page, "Configuration").click();
  await shows(page, "DB_PASSWORD=<hidden>");
  await look(page, "container-configuration");
  await link(page, "Metrics").click();
  await shows(
    page.getByRole("figure").filter({ hasText: "Memory" }).locator("figcaption"),
    /[1-9].* [KM]iB \/ 64(\.0)? MiB/,
  );
  await look(page, "metrics");
});

test("no page has a password until it is asked for, which --read-only refuses", async (t) => {
  const service = {
    image: "example/busybox:1",
    init: true,
    command: ["sh", "-c", "sleep 1d", "--requirepass", "m4rk3d-argument"],
    environment: { SPRING: '{"spring":{"password":"m4rk3d-json"}}', A: "m4rk3d-variable" },
    labels: { note: "m4rk3d-label" },
    healthcheck: { test: "echo refused m4rk3d-variable; false", interval: "1s", retries: 1 },
    configs: ["app"],
  };
  const file = { services: { app: service }, configs: { app: { content: "requirepass m4rk3d-config" } } };
  writeFileSync("vault.json", JSON.stringify(file));
  sh("orc compose -p vault -f vault.json up -d");
  t.after(() => sh("orc compose -p vault down"));
  sh("orc exec vault-app-1 echo m4rk3d-exec");
  const viewer = await startUi(["ui", "--no-open", "--read-only"]);
  t.after(viewer.stop);
  const tab = await openTab(browser, viewer.url);
  for (const [path, text] of [
    ["/containers/vault-app-1?tab=why", "last probe: refused <hidden>"],
    ["/containers/vault-app-1?tab=configuration", "SPRING=<hidden>"],
    ["/containers/vault-app-1?tab=events", "exec_start: echo <hidden>"],
    ["/projects/vault?tab=revisions", "content: <hidden>"],
  ]) {
    await tab.goto(viewer.origin + path);
    await shows(tab, text);
    assert.doesNotMatch(await tab.content(), /m4rk3d/, path);
    assert.equal(await tab.getByRole("button", { name: "<hidden>" }).count(), 0);
  }
  const health = encodeURIComponent('{"State":{}}');
  for (const path of ["containers/json", `containers/vault-app-1/json?fields=${health}`, "system/df"]) {
    assert.doesNotMatch(await (await viewer.api(`docker/${path}`)).text(), /m4rk3d/, path);
  }
  assert.equal((await viewer.api("reveal?number=1", { method: "POST" })).status, 403);
  assert.equal((await viewer.api("reveal?number=1")).status, 403);

  await page.goto(`${ui.origin}/projects/vault?tab=revisions`);
  await shows(page, "content: <hidden>");
  assert.doesNotMatch(await page.content(), /m4rk3d/);
  await reveal(page);
  await shows(page.locator("mark"), "m4rk3d");
  assert.equal((await page.content()).match(/m4rk3d/g).length, 1);
  await look(page, "revealed");
});

test("markup in names, labels and logs stays text", async () => {
  sh(
    `orc run --name markup -l 'com.docker.compose.project=${MARKUP}' -l 'com.docker.compose.service=<b>bold</b>' example/busybox:1 echo '${MARKUP}'`,
  );
  await page.goto(ui.origin);
  await link(page, MARKUP).click();
  await link(page, "<b>bold</b>").waitFor();
  await link(page, "Logs").click();
  await page.getByRole("searchbox").fill("img");
  await shows(page.getByRole("log"), MARKUP);
  assert.equal(await page.locator("main img").count(), 0);
  await look(page, "logs");
});

test("images and volumes show their size, and can be removed", async () => {
  sh("orc volume create spare; orc run --rm -v spare:/v example/busybox:1 dd if=/dev/urandom of=/v/file bs=1M count=3");
  await link(page, "Storage").click();
  await shows(page.getByRole("row").filter({ hasText: "spare" }), "3.0 MiB");
  await look(page, "storage");
  await act(page, "Prune", "anonymous volumes");
  await act(page, "Remove", "spare");
  assert.equal(sh("orc volume ls -q"), "shop_data");
});

test("what a project's data or revisions need is not unused", async () => {
  const file =
    "{services: {app: {image: kept, command: sleep 1d, init: true, volumes: [data:/d]}}, volumes: {data: {}}}";
  const release = (number) =>
    `printf 'FROM example/busybox:1\\nENV V=${number}' | orc build -q -t kept -; echo '${file}' | orc compose -p kept -f - up -d`;
  const [old] = sh(release(1)).split("\n");
  sh(`${release(2)}; orc compose -p kept down`);
  await page.reload();
  for (const name of [old.slice(7, 19), "kept_data"]) {
    const row = page.getByRole("row").filter({ hasText: name });
    await shows(row, "project kept");
    assert.equal(await row.getByRole("button").count(), 0);
  }
  for (const action of [
    { on: "removeVolume", name: "kept_data" },
    { on: "removeImage", names: [old] },
  ]) {
    const response = await ui.api("actions", { method: "POST", body: JSON.stringify(action) });
    assert.match((await response.json()).message, /is in use by project kept$/);
  }
});

test("a failed backup is shown, but not its password", async () => {
  sh(`mkdir mail; cd mail; echo password >key
      echo '{x-orc-backup: {repository: /dev/null/repo, password_file: key}, services: {app: {image: "example/busybox:1", command: "true"}}}' >compose.yaml
      orc up -d; ! orc backup create`);
  await page.reload();
  await shows(region(page, "Backups").getByRole("row").filter({ hasText: "project/mail" }), "Failed");
  assert.equal(
    status(`-H 'Authorization: Bearer ${ui.token}' ${ui.origin}/api/docker/orc/v1/backups/policies/project%2Fmail`),
    "403",
  );
  sh("cd mail; orc down");
});

const HANDSHAKE = "-H 'Connection: Upgrade' -H 'Upgrade: websocket' -H 'Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ=='";
const status = (words) => sh(`curl -s -m 20 -o /dev/null -w '%{http_code}' ${words}`);

test("nothing is served without the token, or to another host or origin", async () => {
  const token = `-H 'Authorization: Bearer ${ui.token}'`;
  const terminal = `${HANDSHAKE} ${ui.origin}/api/terminal?container=shop-db-1`;
  const info = `${ui.origin}/api/docker/info`;
  for (const [words, expected] of [
    [`${token} ${info}`, "200"],
    [info, "401"],
    [`-H 'Authorization: Bearer ${"0".repeat(64)}' ${info}`, "401"],
    [`-d '{"on":"prune","what":"images"}' ${ui.origin}/api/actions`, "401"],
    [terminal, "401"],
    [`${HANDSHAKE} ${ui.origin}/api/docker/events`, "401"],
    [`${token} -H 'Origin: http://localhost:1' ${terminal}`, "403"],
    [`${token} -H 'Origin: null' ${info}`, "403"],
    [`${token} -H 'Host: 127.0.0.1.example.com' ${info}`, "403"],
    [`${token} ${ui.origin}/api/docker/containers/shop-db-1/export`, "403"],
  ]) {
    assert.equal(status(words), expected, words);
  }
  assert.match(
    (await fetch(ui.origin)).headers.get("content-security-policy"),
    /^default-src 'none'; script-src 'self';/,
  );
  assert.match(sh(`ss -Hltn sport = :${new URL(ui.origin).port}`), /^LISTEN +\d+ +\d+ +127\.0\.0\.1:\d+ +\S+$/);
  await shows(await openTab(browser, ui.origin), "This tab has no valid token");
});

test("the server enforces --read-only", async (t) => {
  const viewer = await startUi(["ui", "--no-open", "--read-only", "--port", "9400"]);
  t.after(viewer.stop);
  const body = JSON.stringify({ on: "containers", verb: "stop", ids: ["shop-db-1"] });
  assert.equal((await viewer.api("actions", { method: "POST", body })).status, 403);
  const terminal = `${HANDSHAKE} -H 'Sec-WebSocket-Protocol: orc, token.${viewer.token}' http://127.0.0.1:9400/api/terminal?container=shop-db-1`;
  assert.equal(status(terminal), "403");
  const tab = await openTab(browser, `${viewer.origin}/containers/shop-db-1#token=${viewer.token}`);
  await link(tab, "Metrics").waitFor();
  assert.equal((await tab.getByRole("button").count()) + (await link(tab, "Terminal").count()), 0);
});

test("the browser's command line has no token, and its URL works once, for our user only", async (t) => {
  writeFileSync("browser", '#!/bin/sh\nprintf %s "$1" >opened.tmp && mv opened.tmp opened\n', { mode: 0o755 });
  const opener = await startUi(["ui"], { BROWSER: "./browser", SUDO_USER: "" });
  t.after(opener.stop);
  const url = await eventually(() => readFileSync("opened", "utf8"));
  assert.ok(!url.includes(opener.token));
  const redirect = (user) => sh(`setpriv --reuid=${user} curl -qs -o /dev/null -w '%{redirect_url}' ${url}`);
  assert.deepEqual([65534, 0, 0].map(redirect), ["", opener.url, ""]);
});
