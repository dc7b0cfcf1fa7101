// Starts `orc ui` and a browser. `tests/e2e/dashboard.rs` runs these tests on a host of their own.

import assert from "node:assert/strict";
import { execSync, spawn } from "node:child_process";
import { once } from "node:events";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import { fileURLToPath } from "node:url";

import { chromium } from "playwright-core";

const TIMEOUT_MS = 60_000;

export const compose = `orc compose -f ${fileURLToPath(new URL("shop.yaml", import.meta.url))}`;

export function sh(script) {
  return execSync(`set -e\n${script}`, { encoding: "utf8", stdio: "pipe", timeout: 2 * TIMEOUT_MS }).trim();
}

/** Retries a check until it stops throwing. */
export async function eventually(check) {
  for (const deadline = Date.now() + TIMEOUT_MS; ; await sleep(300)) {
    try {
      return await check();
    } catch (error) {
      if (Date.now() > deadline) throw error;
    }
  }
}

export async function startUi(words, env = {}) {
  const child = spawn("orc", words, { env: { ...process.env, ...env }, stdio: ["ignore", "pipe", "inherit"] });
  const exited = once(child, "exit").then(([code]) => assert.fail(`orc ui exited with ${code}`));
  const [url] = await Promise.race([once(createInterface(child.stdout), "line"), exited]);
  exited.catch(() => {});
  process.on("exit", () => child.kill());
  const [origin, token] = url.split("/#token=");
  const api = (path, init) =>
    fetch(`${origin}/api/${path}`, { headers: { Authorization: `Bearer ${token}` }, ...init });
  return { url, origin, token, api, stop: () => child.kill() };
}

export function startBrowser() {
  return chromium.launch({ executablePath: process.env.CHROMIUM ?? sh("command -v chromium") });
}

/** A tab whose `faults` collect script errors, policy violations and dialogs. */
export async function openTab(browser, url) {
  const context = await browser.newContext({ viewport: { width: 1280, height: 800 } });
  const page = await context.newPage();
  page.setDefaultTimeout(TIMEOUT_MS);
  page.faults = [];
  page.on("pageerror", (error) => page.faults.push(error.stack));
  page.on("dialog", (dialog) => page.faults.push(`dialog: ${dialog.message()}`));
  page.on(
    "console",
    (message) => /Content.Security.Policy|Trusted/i.test(message.text()) && page.faults.push(message.text()),
  );
  await page.goto(url);
  return page;
}

export const link = (page, name) => page.getByRole("link", { name, exact: true }).first();
export const region = (page, name) => page.getByRole("region", { name, exact: true });
export const shows = (scope, text) => scope.getByText(text).first().waitFor();

/** Shows the first hidden value in `scope`. */
export const reveal = (scope) => scope.getByRole("button", { name: "<hidden>" }).first().click();

/** Clicks an action's button, and confirms it. */
export async function act(page, verb, subject, replicas) {
  await page.getByRole("button", { name: `${verb} ${subject}`, exact: true }).click();
  const dialog = page.getByRole("dialog");
  if (replicas !== undefined) await dialog.getByLabel("Replicas").fill(String(replicas));
  await dialog.getByRole("button", { name: verb }).click();
  const toast = page.getByRole("status").getByText(`${verb} ${subject}: `).last();
  assert.match(await toast.textContent(), /: (done|Reclaimed .*)$/);
}

/** Checks that the page fits a phone. With SCREENSHOTS=DIRECTORY, also saves it at both widths. */
export async function look(page, name) {
  const directory = process.env.SCREENSHOTS;
  for (const [width, height, colorScheme] of [
    [390, 800, "dark"],
    [1280, 800, "light"],
  ]) {
    await page.setViewportSize({ width, height });
    await eventually(async () =>
      assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), width, name),
    );
    if (!directory) continue;
    await page.emulateMedia({ colorScheme });
    await sleep(300);
    await page.screenshot({ path: `${directory}/${name}-${width}.png`, fullPage: true, caret: "initial" });
  }
}
