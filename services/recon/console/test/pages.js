// Each page on a running cluster, and the changes that an operator makes there.

import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { mkdir, writeFile } from 'node:fs/promises';
import { dirname } from 'node:path';
import { eventually, inMount, runSteps } from './browser.js';

const FILES_KIB = {
  'media/photos/2025/alps.raw': 900,
  'media/photos/2026/coast.raw': 600,
  'media/video/talk.mp4': 700,
  'lab/runs/first.csv': 400,
};

for (const [path, kib] of Object.entries(FILES_KIB)) {
  await mkdir(dirname(inMount(path)), { recursive: true });
  await writeFile(inMount(path), randomBytes(kib << 10), { flush: true });
}

const goTo = (tab, page) => tab.link(page, tab.page.getByRole('navigation', { name: 'Pages' })).click();

/** The first load includes the start of the browser's processes. Recon forbids caching, so each load fetches all files. */
async function printFirstPaint({ page }) {
  const times = [];
  while (times.length < 4) {
    times.push(await eventually(() => page.evaluate(() => performance.getEntriesByName('first-contentful-paint')[0].startTime)));
    await page.reload();
  }
  console.log(`first contentful paint, in ms: ${times.map(Math.round).join(', ')}`);
}

await runSteps({
  async 'Home has the state and three charts, without a sign-in'(tab) {
    await tab.open();
    await tab.see('4 files in 3 buckets of 2 volumes');
    await printFirstPaint(tab);
    await tab.see(/The cluster is healthy|needs? attention/);
    await eventually(async () => assert.equal(await tab.page.locator('.chart:not(:has(.empty)) canvas').count(), 3));
    await tab.see('Read-only');
    await tab.inspect('home');
  },

  async 'a wrong key is refused'(tab) {
    await tab.button('Sign in').click();
    await tab.enterKey('wrong');
    await tab.see('The key is wrong', tab.dialog);
    await tab.assertAccessible('the sign-in');
    await tab.page.keyboard.press('Escape');
    await tab.signIn();
  },

  async 'the treemap leads from a volume to a directory'(tab) {
    await goTo(tab, 'Browse');
    for (const name of [/^media/, /^photos/]) await tab.card('Sizes').getByRole('link', { name }).click();
    await tab.link('2026 600 KiB', tab.card('Sizes')).waitFor();
    await tab.inspect('browse');
  },

  async 'People creates and deletes a key, and sets a policy'(tab) {
    await goTo(tab, 'People');
    await tab.button('Create a key').click();
    await tab.submit('Create', { User: 'ada' });
    await tab.see('It is shown only once', tab.dialog);
    await tab.submit('Done');
    await tab
      .card('S3 keys')
      .getByRole('button', { name: /^Delete / })
      .click();
    await tab.submit('Delete');
    await tab.see('ada has no keys');
    const statement = { Effect: 'Allow', Principal: '*', Action: 's3:GetObject', Resource: 'arn:aws:s3:::video/*' };
    await tab.button('Policy of /media/video').click();
    await tab.submit('Save', { Policy: JSON.stringify({ Version: '2012-10-17', Statement: [statement] }) });
    await tab.button('Policy of /media/video').click();
    await tab.see('This bucket is public', tab.dialog);
    await tab.submit('Cancel');
  },

  async 'a tight quota becomes a finding, and its button removes it'(tab) {
    await tab.button('Quota of /lab/runs').click();
    await tab.submit('Save', { 'Files and directories': '1' });
    await tab.see('1 of 1');
    await tab.inspect('people');
    await goTo(tab, 'Home');
    await tab.see('ozone sh bucket setquota');
    await tab.inspect('finding');
    await tab.button('Double the quota').click();
    await tab.submit('Double the quota');
    await tab.button('Double the quota').waitFor({ state: 'detached' });
  },

  async 'Live lists the mount, and follows an upload through OM, SCM and datanode'(tab) {
    await tab.open('browse?path=/media/video');
    await tab.page.locator('[type=file]').setInputFiles({ name: 'clip.mp4', mimeType: 'video/mp4', buffer: randomBytes(5 << 20) });
    await tab.link('clip.mp4').waitFor();
    await goTo(tab, 'Live');
    await tab.card('Mounts').getByRole('cell').first().waitFor();
    await tab
      .card('Follow a request')
      .getByRole('button', { name: /^upload/ })
      .click();
    for (const server of [/^OM$/, /^SCM$/, /^Datanode$/])
      await tab.see(server, tab.page.getByRole('list', { name: 'Steps of the request' }));
    await tab.inspect('live');
  },

  async 'Cluster starts and ends the maintenance of a datanode'(tab) {
    await goTo(tab, 'Cluster');
    await tab.page
      .getByRole('button', { name: /^Maintain: / })
      .first()
      .click();
    await tab.submit('Start maintenance', { Hours: '2' });
    await tab.see(/^(Entering|In) maintenance$/);
    await tab.see(/127\.0\.0\.1:\d+ · /, tab.card('Containers'));
    await tab.see(/^SCM /, tab.card('Backups of metadata'));
    await tab.inspect('cluster');
    await tab.page.getByRole('button', { name: /^Return to service: / }).click();
    await tab.submit('Return to service');
    await eventually(async () => assert.equal(await tab.page.getByRole('button', { name: /^Drain: / }).count(), 3));
  },

  async 'Settings names the remedy on a cluster that stores none'(tab) {
    await tab.link('Settings').click();
    await tab.see('Only a cluster that was created by ozone init stores settings');
  },

  async 'Events has the election of the OM'(tab) {
    await goTo(tab, 'Events');
    await tab.see(/^OM .* leads/);
    await tab.inspect('events');
  },

  async 'an outage of Recon is reported until it ends'(tab) {
    await goTo(tab, 'Home');
    await tab.page.context().setOffline(true);
    await tab.see('Recon does not answer');
    await tab.see('The state of the cluster is unknown');
    await tab.page.context().setOffline(false);
    await tab.page.getByText('Recon does not answer').waitFor({ state: 'detached' });
  },

  async 'the console is read-only again once its session has ended'(tab) {
    await tab.page.context().clearCookies();
    await tab.see('Read-only');
  },
});
