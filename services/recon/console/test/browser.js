// The harness of the browser tests. tests/cluster/console starts a cluster, and names it in the environment:
// CONSOLE_URL, ACCESS_KEY, SECRET, MOUNT and SCREENSHOTS. With BUNDLE, the console's files come from that directory.

import assert from 'node:assert/strict';
import { existsSync } from 'node:fs';
import { delimiter, join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';
import axe from 'axe-core';
import { chromium } from 'playwright-core';

/** Ends a hung test. It is far above the time of any step. */
const HANG_MS = 120_000;
const POLL_MS = 50;
const DESKTOP = { width: 1280, height: 800 };
const PHONE = { width: 375, height: 740 };
const FLAGS = ['--disable-gpu', '--disable-quic', '--disable-background-networking', '--disable-component-update', '--disable-sync'];
const { CONSOLE_URL, ACCESS_KEY, SECRET, MOUNT, SCREENSHOTS, BUNDLE } = process.env;

export const inMount = (...parts) => join(MOUNT, ...parts);

function findChromium() {
  const found = process.env.PATH.split(delimiter)
    .map((dir) => join(dir, 'chromium'))
    .find(existsSync);
  return found ?? assert.fail('chromium is not in PATH: run scripts/setup.sh test');
}

/** Repeats `check` until it throws nothing. */
export async function eventually(check) {
  for (const deadline = Date.now() + HANG_MS; ; await pause(POLL_MS)) {
    try {
      return await check();
    } catch (error) {
      if (Date.now() > deadline) throw error;
    }
  }
}

async function serveBundle(page) {
  await page.route(
    (url) => url.origin === CONSOLE_URL && !/^\/(api|sign-in)\//.test(url.pathname),
    async (route) => {
      const name = new URL(route.request().url()).pathname.slice(1) || 'index.html';
      const policy = (await route.fetch()).headers()['content-security-policy'];
      await route.fulfill({ path: join(BUNDLE, name), headers: { 'content-security-policy': policy } });
    },
  );
}

/** One tab with the console. */
class Tab {
  constructor(page) {
    this.page = page;
    this.dialog = page.getByRole('dialog');
  }

  open(fragment = '') {
    return this.page.goto(`${CONSOLE_URL}/#/${fragment}`);
  }

  button(name, within = this.page) {
    return within.getByRole('button', { name, exact: true });
  }

  link(name, within = this.page) {
    return within.getByRole('link', { name, exact: true });
  }

  card(name) {
    return this.page.getByRole('region', { name, exact: true });
  }

  see(text, within = this.page) {
    return within.getByText(text).first().waitFor();
  }

  /** Fills in the open dialog by the labels of its fields. A checkbox takes a boolean, and a list the text of an option. */
  async fill(fields) {
    for (const [label, value] of Object.entries(fields)) {
      const field = this.dialog.getByLabel(label, { exact: true });
      if (typeof value === 'boolean') await field.setChecked(value);
      else if (await field.evaluate((element) => element.matches('select'))) await field.selectOption({ label: value });
      else await field.fill(value);
    }
  }

  /** Returns a new share link, and leaves its dialog open. */
  async share(name) {
    await this.button(`Share ${name}`).click();
    await this.submit('Create link');
    return this.dialog.getByText(/^http/).innerText();
  }

  /** Fills in the open dialog, and waits until it has made its change. */
  async submit(button, fields = {}) {
    await this.fill(fields);
    const pressed = await this.button(button, this.dialog).elementHandle();
    await pressed.click();
    await eventually(async () => {
      const isOpen = await pressed.evaluate((element) => element.isConnected);
      assert(!isOpen, `the dialog stays open: ${await this.dialog.allInnerTexts()}`);
    });
  }

  /** Calls the API in the session of the tab, as a visitor can without a button. With a `body`, it is a POST. */
  request(path, body) {
    return this.page.evaluate(
      async ([path, body]) => {
        const { token } = await (await fetch('api/v1/session')).json();
        const response = await fetch(`api/v1/${path}`, body && { method: 'POST', headers: { 'x-csrf-token': token }, body });
        return { status: response.status, body: await response.json() };
      },
      [path, JSON.stringify(body)],
    );
  }

  /** Uses only the keyboard. */
  async enterKey(secret = SECRET) {
    await this.page.getByLabel('Access key').fill(ACCESS_KEY);
    await this.page.keyboard.press('Tab');
    await this.page.keyboard.insertText(secret);
    await this.page.keyboard.press('Enter');
  }

  async signIn() {
    await this.button('Sign in').click();
    await this.enterKey();
    await this.button('Sign out').waitFor();
  }

  async assertAccessible(name) {
    if (!(await this.page.evaluate('Boolean(window.axe)'))) await this.page.evaluate(axe.source);
    const { violations } = await this.page.evaluate(() => window.axe.run({ resultTypes: ['violations'] }));
    const faults = violations.flatMap(({ id, impact, nodes }) =>
      nodes.map((node) => `${impact} ${id}: ${node.html}: ${node.failureSummary}`),
    );
    assert.deepEqual(faults, [], `axe-core finds faults on ${name}`);
  }

  async #look(name, viewport, colorScheme) {
    await this.page.emulateMedia({ colorScheme });
    await this.page.setViewportSize(viewport);
    await eventually(async () => {
      const excess = await this.page.evaluate(() => document.documentElement.scrollWidth - innerWidth);
      assert(excess <= 0, `${name} is ${excess} px wider than the window`);
    });
    await this.assertAccessible(name);
    await this.page.screenshot({ path: join(SCREENSHOTS, `${name}.png`), fullPage: !(await this.dialog.count()), caret: 'initial' });
  }

  /** Checks the layout and the accessibility, and takes a screenshot: on a phone in dark mode, and on a desktop. */
  async inspect(name) {
    await this.page.getByText('Loading…').first().waitFor({ state: 'detached' });
    await this.#look(`${name}-phone`, PHONE, 'dark');
    await this.#look(`${name}-desktop`, DESKTOP, 'light');
  }
}

/** Runs the steps, each a function of the tab, in order. Also fails on a script error, or a request to a host beside `others`. */
export async function runSteps(steps, others = []) {
  const browser = await chromium.launch({ executablePath: findChromium(), args: FLAGS, timeout: HANG_MS });
  const [page, faults] = [await browser.newPage({ viewport: DESKTOP, locale: 'en-GB' }), []];
  page.setDefaultTimeout(HANG_MS);
  page.on('pageerror', (error) => faults.push(error.stack));
  page.on('console', (message) => message.text().includes('Content Security Policy') && faults.push(message.text()));
  page.on(
    'request',
    (request) => [CONSOLE_URL, ...others].includes(new URL(request.url()).origin) || faults.push(`a request to ${request.url()}`),
  );
  if (BUNDLE) await serveBundle(page);
  try {
    for (const [name, step] of Object.entries(steps)) {
      const start = Date.now();
      await step(new Tab(page));
      assert.deepEqual(faults, []);
      console.log(`ok: ${name} (${Date.now() - start} ms)`);
    }
  } catch (error) {
    console.error('script errors:', faults, 'the page:', await page.locator('body').innerText());
    throw error;
  } finally {
    await browser.close();
  }
}
