// The dashboard of a project with a Git source, which `tests/e2e/project/source_dashboard.txt` sets up.

import assert from "node:assert/strict";
import { after, afterEach, before, test } from "node:test";

import { eventually, link, look, openTab, region, sh, shows, startBrowser, startUi } from "./support.js";

const MARKUP = "<img src=x onerror=alert(1)>";
let ui, browser, page;

before(async () => {
  ui = await startUi(["ui", "--no-open"]);
  browser = await startBrowser();
  page = await openTab(browser, ui.url);
});
after(() => (ui.stop(), browser.close()));
afterEach(() => assert.deepEqual(page.faults.splice(0), []));

const inside = (command) => sh(`cd /; orc compose -p shop exec -T web ${command}`);
const push = (key) =>
  sh(
    `echo '${key}' >key; git -c user.name=a -c user.email=a@example.com commit -qam key; git push -q origin HEAD:main`,
  );

/** Clicks an action's button, and returns its result. */
async function click(verb, subject, { confirms = true } = {}) {
  await page.reload();
  await page.getByRole("button", { name: `${verb} ${subject}`, exact: true }).click();
  if (confirms) await page.getByRole("dialog").getByRole("button", { name: verb }).click();
  return page.getByRole("status").getByText(`${verb} ${subject}: `).textContent();
}

test("a sync releases a commit, and a failed one shows its log", async () => {
  await link(page, "shop").click();
  await link(page, "Source").click();
  await shows(region(page, "Source"), "git://192.0.2.1/shop.git");
  push("second");
  assert.match(await click("Sync", "source shop"), /runs as revision 2$/);
  push(`broken ${MARKUP}`);
  assert.match(await click("Sync", "source shop"), /revision 2 was restored/);
  await shows(page.getByRole("article", { name: "Run 3" }), `broken ${MARKUP}`);
  assert.equal(inside("cat /run/secrets/key"), "second");
  await look(page, "source");
});

test("a rollback needs no checkout, and pauses the source", async () => {
  await link(page, "Revisions").click();
  assert.match(await click("Roll back", "shop to revision 1"), /Paused the Git source/);
  assert.equal(inside("cat /run/secrets/key"), "first");
  await link(page, "Source").click();
  await shows(region(page, "Source"), "paused by `rollback`");
  await page.getByRole("button", { name: "Resume source shop" }).waitFor();
});

test("a redeployment applies a moved tag", async () => {
  await link(page, "Updates").click();
  await shows(page, "The tag has moved. Newer tags: 1.1");
  await look(page, "updates");
  assert.match(await click("Redeploy", "project shop"), /done$/);
  assert.equal(inside("cat /version /run/secrets/key /data/row"), "moved\nfirst\nrow");
  await shows(page, /^Newer tags: 1.1/);
});

test("a service with encrypted secrets is scaled", async () => {
  const body = JSON.stringify({ on: "project", name: "shop", verb: "scale", service: "web", replicas: 2 });
  assert.equal((await ui.api("actions", { method: "POST", body })).status, 200);
  assert.equal(sh("orc exec shop-web-2 cat /run/secrets/sealed"), "first");
});

test("a backup is made and verified", async () => {
  await link(page, "Backups").click();
  const [, id] = /created backup (\w+)$/.exec(await click("Back up", "project shop", { confirms: false }));
  const verified = click("Verify", "project shop");
  await eventually(async () => assert.equal((await (await ui.api("running")).json()).length, 1));
  const other = await openTab(browser, ui.url);
  await other.goto(page.url());
  await other.locator('[aria-label="Verify project shop"][aria-busy=true]').waitFor();
  assert.match(await verified, new RegExp(`backup ${id} restores a working project`));
  assert.doesNotMatch(sh("orc backup status"), /never/);
  await look(page, "backups");
});
