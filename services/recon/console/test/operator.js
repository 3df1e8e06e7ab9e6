// Hosts, clients, users, settings and muting. Security is on, so that the limits of Recon's role apply.

import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { writeFile } from 'node:fs/promises';
import { eventually, inMount, runSteps } from './browser.js';

const KEY = 'ozone.scm.dead.node.interval';
const CRITICAL_KEY = 'ozone.administrators';

async function goTo(tab, page, part) {
  await tab.link(page, tab.page.getByRole('navigation', { name: 'Pages' })).click();
  await tab.link(part, tab.page.getByRole('navigation', { name: page })).click();
}

/** Returns the status of a sign-in outside the tab. */
async function signIn(accessKey, secret) {
  const request = { method: 'POST', headers: { 'x-csrf-token': 'none' }, body: JSON.stringify({ accessKey, secret }) };
  return (await fetch(`${process.env.CONSOLE_URL}/api/v1/session`, request)).status;
}

await runSteps({
  async 'a notice is muted and unmuted'(tab) {
    await tab.open();
    await tab.enterKey();
    const mute = tab.button('Mute master_key_local');
    await mute.click();
    await tab.submit('Mute');
    await tab.see('stores the master key', tab.card('Muted notices'));
    assert.equal(await mute.count(), 0);
    await tab.inspect('muted');
    await tab.button('Unmute master_key_local').click();
    await tab.submit('Unmute');
    await mute.waitFor();
  },

  async 'Hosts has the services of a host, and its commands'(tab) {
    await goTo(tab, 'Cluster', 'Hosts');
    for (const text of [/^Up$/, /^scm$/, /^om$/, /^datanode$/]) await tab.see(text, tab.card('Hosts and services'));
    await tab.see(/^machine$/, tab.card('Zones, racks and machines'));
    await tab.inspect('hosts');
    await tab.page
      .getByRole('button', { name: /^Commands for / })
      .first()
      .click();
    await tab.see(/^ozone host ok-to-stop \S/, tab.dialog);
    await tab.submit('Done');
  },

  async 'an added user signs in, gets a quota, and is refused while disabled'(tab) {
    await goTo(tab, 'People', 'Users');
    await tab.button('Add a user').click();
    await tab.submit('Add', { Name: 'daemon' });
    await tab.see('They are shown only once', tab.dialog);
    const key = (await tab.dialog.locator('.command code').allInnerTexts()).slice(2, 4);
    await tab.inspect('user-added');
    await tab.submit('Done');
    assert.equal(await signIn(...key), 200);
    const row = tab.page.getByRole('row').filter({ hasText: '/s3v/daemon' });
    await tab.button('Quota of daemon').click();
    await tab.submit('Save', { Space: '5 GiB' });
    await tab.see(/of 5\sGiB/, row);
    await tab.button('Disable daemon').click();
    await tab.submit('Disable');
    await tab.see(/^Disabled$/, row);
    assert.notEqual(await signIn(...key), 200);
    await tab.inspect('users');
    await tab.button('Enable daemon').click();
    await tab.submit('Enable');
    await eventually(async () => assert.equal(await signIn(...key), 200));
    await tab.button('Quota of daemon').click();
    await tab.submit('Save', { Space: '' });
    await row.getByText(/GiB/).waitFor({ state: 'detached' });
  },

  async 'Clients names the user, client, bucket and disk of a writer'(tab) {
    await goTo(tab, 'Live', 'Clients');
    await eventually(async () => {
      await writeFile(inMount('s3v/daemon/load'), randomBytes(256 << 10), { flush: true });
      for (const [kind, text] of Object.entries({ user: /root/, client: /Session \d/, bucket: /s3v\/daemon/, disk: /iB\/s/ })) {
        assert.match(await tab.card(`Load by ${kind}`).innerText(), text);
      }
    });
    await tab.inspect('clients');
  },

  async 'a setting is checked, stored, recorded and unset'(tab) {
    await goTo(tab, 'Cluster', 'Settings');
    await tab.page.getByLabel('Search').fill(KEY);
    await tab.button(`Set ${KEY}`).click();
    await tab.see('needs a restart of: scm', tab.dialog);
    await tab.fill({ Value: 'soon' });
    await tab.button('Save', tab.dialog).click();
    await tab.see('soon', tab.dialog.getByRole('alert'));
    await tab.submit('Save', { Value: '47m' });
    await tab.see('47m', tab.card('Values'));
    await tab.see('root (console)', tab.card('History').getByRole('row').filter({ hasText: '47m' }));
    await tab.inspect('settings');
    await tab.button(`Unset ${KEY}`).click();
    await tab.submit('Use the default');
    await tab.see(/^Default$/, tab.card('Values'));
  },

  async 'a critical key gets only a command, and SCM refuses it to Recon'(tab) {
    await tab.page.getByLabel('Search').fill(CRITICAL_KEY);
    await tab.button(`Set ${CRITICAL_KEY}`).click();
    await tab.fill({ Value: 'ada' });
    await tab.see(`ozone config set ${CRITICAL_KEY}=ada`, tab.dialog);
    assert.equal(await tab.button('Save', tab.dialog).count(), 0);
    await tab.inspect('setting-of-root');
    await tab.submit('Done');
    const { revision } = (await tab.request('settings')).body;
    const refusal = await tab.request('actions', { action: 'changeSetting', revision, key: CRITICAL_KEY, value: 'ada' });
    assert.match(refusal.body.message, /only root/);
  },

  async 'a pending restart has its command'(tab) {
    // Only the services of `ozone init` report their settings.
    const differences = [{ key: KEY, host: 'node1', services: ['scm'], running: '47m', reason: 'restart' }];
    const { body } = await tab.request('settings');
    await tab.page.route('**/api/v1/settings', (route) => route.fulfill({ json: { ...body, differences } }));
    await tab.page.reload();
    await tab.see('ozone host restart --all', tab.card('Pending restarts and overrides'));
    await tab.inspect('settings-pending');
  },
});
