// The settings of buckets, and the search, the selection and the share links of the file browser.

import assert from 'node:assert/strict';
import { mkdir, readdir, writeFile } from 'node:fs/promises';
import { eventually, inMount, runSteps } from './browser.js';

/** More than Chromium downloads at once. */
const LOGS = Array.from({ length: 12 }, (_, at) => `log-${10 + at}.txt`);
const NAME = 'plan ü+50%.txt';
const bucket = inMount('team/files');

const expectNames = (tab, names) => eventually(async () => assert.deepEqual(await tab.page.locator('.entry a').allInnerTexts(), names));

async function search(tab, text) {
  await tab.page.getByRole('searchbox').fill(text);
  await tab.page.keyboard.press('Enter');
}

async function change(tab, setting, { fields = {}, confirm = 'Save', command, result }) {
  await tab.button(`Change the ${setting}`).click();
  await tab.fill(fields);
  await tab.see(command, tab.dialog);
  await tab.submit(confirm);
  await tab.see(
    result,
    tab
      .card('Settings')
      .getByRole('row')
      .filter({ has: tab.button(`Change the ${setting}`) }),
  );
}

await mkdir(`${bucket}/logs`, { recursive: true });
for (const name of [...LOGS, NAME, 'logs/new.txt', 'logs/old.txt']) await writeFile(`${bucket}/${name}`, name, { flush: true });

await runSteps({
  async 'a key with an empty part, and a name that is not UTF-8, can be opened'(tab) {
    await mkdir(inMount('team/latin'));
    await writeFile(Buffer.concat([Buffer.from(inMount('team/latin/Gr')), Buffer.from([0xfc, 0xdf]), Buffer.from('e.txt')]), 'in Latin-1');
    await tab.open('browse?path=/team/latin');
    await tab.link('Gr␛FC␛DFe.txt').click();
    await tab.see('in Latin-1', tab.dialog);
    await tab.open('browse?path=/team/odd/logs');
    await tab.link('␛').click();
    await tab.link('monday.txt').click();
    await tab.see('with an empty part', tab.dialog);
    await tab.page.keyboard.press('Escape');
  },

  async 'a new bucket has the chosen settings'(tab) {
    await tab.open('browse?path=/team');
    await tab.signIn();
    await tab.button('New bucket').click();
    await tab.fill({ Name: 'vault', Redundancy: 'One copy', Encryption: true, Key: 'secret', Versioning: true, 'Object lock': true });
    await tab.see('create /team/vault --layout obs --replication ONE --versioning --object-lock --bucketkey secret', tab.dialog);
    await tab.inspect('new-bucket');
    await tab.submit('Create');
    await tab.link('vault').click();
    for (const trait of ['One copy', 'Encrypted', 'Versioned', 'Object lock']) await tab.see(trait);
  },

  async 'each setting changes, and its dialog has the command'(tab) {
    await tab.open('browse?path=/team/plain');
    await tab.link('Bucket settings').click();
    await change(tab, 'redundancy', { fields: { Redundancy: 'Three copies' }, command: '--replication THREE', result: 'Three copies' });
    await change(tab, 'encryption', {
      fields: { Key: 'secret' },
      confirm: 'Encrypt new files',
      command: '--key secret',
      result: 'With the key secret',
    });
    for (const [confirm, state] of [
      ['Enable', 'enabled'],
      ['Suspend', 'suspended'],
      ['Enable', 'enabled'],
    ]) {
      await change(tab, 'versioning', { confirm, command: `set-versioning /team/plain ${state}`, result: state });
    }
    const retention = { 'Retention of new files': 'Governance', Period: '3' };
    await change(tab, 'object lock', {
      fields: retention,
      confirm: 'Enable for good',
      command: '--mode governance --days 3',
      result: 'Governance for 3 days',
    });
    const Statement = [{ Effect: 'Allow', Principal: '*', Action: 's3:GetObject', Resource: 'arn:aws:s3:::plain/*' }];
    await change(tab, 'policy', {
      fields: { Policy: JSON.stringify({ Version: '2012-10-17', Statement }) },
      command: 'setpolicy /team/plain',
      result: /^Public$/,
    });
    for (const [count, command, result] of [
      ['2', '--daily 2', '2 daily'],
      ['', 'schedule remove', 'None'],
      ['7', '--daily 7', '7 daily'],
    ]) {
      await change(tab, 'snapshot schedule', { fields: { 'Daily snapshots': count }, command, result });
    }
  },

  async 'a lifecycle rule is added, changed and deleted beside another'(tab) {
    for (const Name of ['logs', 'drafts']) {
      await tab.button('Add a rule').click();
      await tab.submit('Save', { Name, Prefix: `${Name}/`, 'Delete files after': '30' });
    }
    const deleteDrafts = await tab.button('Delete the rule drafts').elementHandle();
    await tab.button('Change the rule logs').click();
    await tab.fill({ 'Delete files after': '90' });
    await tab.see('lifecycle set /team/plain --id logs --prefix logs/ --expire 90', tab.dialog);
    await tab.inspect('lifecycle-rule');
    await tab.submit('Save');
    await tab.see('Deletes files after 90 days', tab.card('Lifecycle'));
    assert.equal(await deleteDrafts.getAttribute('aria-label'), 'Delete the rule drafts');
    await deleteDrafts.click();
    await tab.submit('Delete');
    await tab.button('Delete the rule drafts').waitFor({ state: 'detached' });
    await tab.see('Deletes files after 90 days', tab.card('Lifecycle'));
    await tab.inspect('bucket-settings');
  },

  async 'both ends of a mirror show it'(tab) {
    await tab.open('browse?path=/team/origin&view=settings');
    await tab.see('The source of the mirror', tab.card('Mirror'));
    await tab.open('browse?path=/team/standby&view=settings');
    await tab.see(/The target of .*origin/, tab.card('Mirror'));
    assert.doesNotMatch(await tab.card('Mirror').innerText(), /The source of/);
    await tab.inspect('mirror');
  },

  async 'the files begin in the upper part of the window'(tab) {
    await tab.open('browse?path=/team/files');
    for (const card of ['Time', 'Sizes']) await tab.card(card).waitFor();
    const { y } = await tab.link('logs', tab.card('Content')).boundingBox();
    assert(y < tab.page.viewportSize().height * 0.4, `the first entry is at ${y} px`);
  },

  async 'a link downloads a file without a session, under its name'(tab) {
    const url = await tab.share(NAME);
    await tab.inspect('share');
    await tab.submit('Done');
    const reply = await fetch(url);
    assert.equal(await reply.text(), NAME);
    assert.equal(decodeURIComponent(reply.headers.get('content-disposition')), `attachment; filename*=UTF-8''${NAME}`);
  },

  async 'the search finds buckets and files by a prefix, also with slashes'(tab) {
    await tab.open('browse?path=/team');
    await tab.link('vault').waitFor();
    await search(tab, 'va');
    await expectNames(tab, ['vault']);
    await search(tab, 'files/logs/o');
    await expectNames(tab, ['old.txt']);
    await search(tab, 'x');
    await tab.see('No name here begins with x');
  },

  async 'the selected entries are downloaded and deleted, and no others'(tab) {
    await tab.open('browse?path=/team/files&prefix=log');
    await expectNames(tab, ['logs', ...LOGS]);
    await tab.page.getByLabel('Select this page').check();
    const downloads = [];
    tab.page.on('download', (download) => downloads.push(download.suggestedFilename()));
    await tab.button('Download 12 files').click();
    await eventually(() => assert.deepEqual(downloads.sort(), LOGS));
    await tab.page.getByLabel(`Select ${LOGS[0]}`).uncheck();
    await tab.inspect('selection');
    await tab.button('Delete 12 items').click();
    await tab.submit('Move to trash');
    await eventually(async () => assert.deepEqual((await readdir(bucket)).sort(), ['.Trash', LOGS[0], NAME]));
  },
});
