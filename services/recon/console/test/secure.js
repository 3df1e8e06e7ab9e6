// A cluster with security on, and the key of a user that is no administrator.

import assert from 'node:assert/strict';
import { readFile, rm, writeFile } from 'node:fs/promises';
import { inMount, runSteps } from './browser.js';

async function expectOnlySignIn(tab) {
  await tab.page.getByRole('heading', { name: 'Sign in' }).waitFor();
  assert.equal(await tab.page.getByRole('link').count(), 0);
}

/** Opens a page, waits until the console knows the visitor's rights, and expects none of `buttons`. */
async function expectNoOffer(tab, page, buttons) {
  await tab.open('people');
  const rights = tab.page.waitForResponse((reply) => reply.url().includes('people/rights'));
  await tab.open(page);
  assert.equal((await rights).status(), 200);
  await tab.page.evaluate(() => new Promise((drawn) => requestAnimationFrame(() => requestAnimationFrame(drawn))));
  for (const name of buttons) assert.equal(await tab.button(name).count(), 0, name);
}

await runSteps({
  async 'nothing is shown before the sign-in'(tab) {
    await tab.open('cluster');
    await expectOnlySignIn(tab);
    await tab.inspect('sign-in');
  },

  async 'a user gets no pages about the cluster'(tab) {
    await tab.enterKey();
    await tab.see('All volumes');
    assert.deepEqual(await tab.page.getByRole('navigation', { name: 'Pages' }).getByRole('link').allInnerTexts(), ['Browse', 'People']);
  },

  async 'a user neither sees nor changes hosts, load, users, settings or muting'(tab) {
    for (const page of ['hosts', 'clients', 'users', 'settings']) {
      await tab.open('people');
      await tab.card('S3 keys').waitFor();
      assert.equal(await tab.link('Users').count(), 0);
      await tab.open(page);
      await tab.see('All volumes');
    }
    const actions = [
      { action: 'addUser', user: 'ada' },
      { action: 'setUser', user: 'ada', disabled: true },
      { action: 'setUser', user: 'daemon', space: -1 },
      { action: 'changeSetting', revision: 0, key: 'ozone.scm.dead.node.interval', value: '47m' },
      { action: 'mute', rule: 'single_copy' },
      { action: 'unmute', rule: 'single_copy' },
    ];
    for (const request of [['hosts'], ['load'], ['users'], ['settings'], ...actions.map((action) => ['actions', action])]) {
      const { status, body } = await tab.request(...request);
      assert.match(`${status} ${body.message}`, /^403 only administrators/, JSON.stringify(request));
    }
    await tab.open('browse');
  },

  async 'a user is not offered a new volume'(tab) {
    await expectNoOffer(tab, 'browse', ['New volume']);
  },

  async 'a user restores its own file in the bucket of another, but not the bucket'(tab) {
    for (const bucket of ['gdpr', 'encrypted']) {
      await tab.open(`browse?path=/shared/${bucket}&snapshot=monday`);
      await tab.button(`Restore ${bucket}.txt`).click();
      await tab.submit('Restore');
      assert.equal(await readFile(inMount('shared', bucket, `${bucket}.txt`), 'utf8'), 'mine');
    }
    await expectNoOffer(tab, 'browse?path=/shared/gdpr&snapshot=monday', ['Restore this bucket', 'Delete snapshot']);
  },

  async 'a user sees the settings of the bucket of another, and changes none'(tab) {
    const settings = ['redundancy', 'encryption', 'versioning', 'object lock', 'snapshot schedule', 'policy'];
    await expectNoOffer(tab, 'browse?path=/shared/readable&view=settings', [...settings.map((it) => `Change the ${it}`), 'Add a rule']);
    await tab.see('Object store', tab.card('Settings'));
    await tab.see('You may not see the rules', tab.card('Lifecycle'));
    await tab.see('Only the owner', tab.card('Who may use it'));
    await tab.inspect('bucket-settings-refused');
    const { status } = await tab.request('actions', { action: 'createSnapshot', path: '/shared/readable', name: 'mine' });
    assert.equal(status, 403);
    await expectNoOffer(tab, 'browse?path=/shared', ['New bucket']);
  },

  async 'a user neither shares nor deletes the file of another'(tab) {
    await expectNoOffer(tab, 'browse?path=/shared/readable', ['Upload']);
    await tab.link('private.txt').waitFor();
    for (const verb of ['Delete', 'Rename', 'Share']) assert.equal(await tab.button(`${verb} private.txt`).count(), 0, verb);
    assert.equal(await tab.link('Download private.txt').count(), 0);
    const { status } = await tab.request('actions', { action: 'share', path: '/shared/readable/private.txt', snapshot: '', seconds: 60 });
    assert.equal(status, 403);
    await tab.page.getByLabel('Select this page').check();
    for (const name of ['Download 1 file', 'Delete 1 item']) assert.equal(await tab.button(name).count(), 0, name);
    assert.equal(await readFile(inMount('shared/readable/private.txt'), 'utf8'), 'private');
  },

  async 'a link needs no sign-in, and has only the current rights of its user'(tab) {
    await tab.open('browse?path=/shared/encrypted');
    const url = await tab.share('encrypted.txt');
    await tab.submit('Done');
    assert.equal(await (await fetch(url)).text(), 'mine');
    const file = inMount('shared/encrypted/encrypted.txt');
    await rm(file);
    await writeFile(file, 'private', { mode: 0o600, flush: true });
    assert.equal((await fetch(url)).status, 403);
  },

  async 'nothing is shown after the sign-out'(tab) {
    await tab.button('Sign out').click();
    await expectOnlySignIn(tab);
  },
});
