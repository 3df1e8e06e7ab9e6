// The life of a file in the console, checked in the mount.

import assert from 'node:assert/strict';
import { mkdir, readFile, readdir, rm, writeFile } from 'node:fs/promises';
import { text } from 'node:stream/consumers';
import { eventually, inMount, runSteps } from './browser.js';

/** Has the characters that a URL must escape. */
const NAME = 'plan #1 ü+50%&.txt';
const FIRST = 'The first plan.\n<script>alert(1)</script>\n'.repeat(2000);
const SECOND = 'The second plan.\n';
const bucket = inMount('team/documents');

const expectInMount = (path, content) => eventually(async () => assert.equal(await readFile(`${bucket}/${path}`, 'utf8'), content));
const expectPlan = (tab, cells) =>
  eventually(async () => assert.deepEqual(await tab.card('Changes').getByRole('cell').allTextContents(), cells));
const choose = (tab, name, content) =>
  tab.page.locator('[type=file]').setInputFiles({ name, mimeType: 'text/plain', buffer: Buffer.from(content) });

async function takeSnapshot(tab, name) {
  await tab.button('Take a snapshot').click();
  await tab.submit('Take snapshot', { Name: name });
  await tab.see(name, tab.card('Time'));
}

await mkdir(inMount('team'));

await runSteps({
  async 'a change asks for the sign-in, and then continues'(tab) {
    await tab.open('browse?path=/team');
    await tab.button('New bucket').click();
    await tab.enterKey();
    await tab.submit('Create', { Name: 'documents' });
    await tab.link('documents').click();
    await tab.see('Nothing is here yet');
  },

  async 'a dropped file appears in the mount'(tab) {
    const dataTransfer = await tab.page.evaluateHandle(
      ([name, content]) => {
        const transfer = new DataTransfer();
        transfer.items.add(new File([content], name));
        return transfer;
      },
      [NAME, FIRST],
    );
    await tab.page.dispatchEvent('main', 'dragover', { dataTransfer });
    await tab.see('Drop to upload to /team/documents');
    await tab.page.dispatchEvent('main', 'drop', { dataTransfer });
    await expectInMount(NAME, FIRST);
  },

  async 'the preview shows markup as text, and the download is complete'(tab) {
    await tab.link(NAME).click();
    await tab.see('<script>alert(1)</script>', tab.dialog);
    await tab.inspect('preview');
    const [download] = await Promise.all([tab.page.waitForEvent('download'), tab.link('Download', tab.dialog).click()]);
    assert.equal(await text(await download.createReadStream()), FIRST);
    await tab.page.keyboard.press('Escape');
  },

  async 'an upload replaces a file only on request'(tab) {
    await choose(tab, 'notes.txt', FIRST);
    await expectInMount('notes.txt', FIRST);
    await takeSnapshot(tab, 'monday');
    await choose(tab, 'notes.txt', SECOND);
    await tab.see('This name exists already');
    await expectInMount('notes.txt', FIRST);
    await tab.button('Replace').click();
    await expectInMount('notes.txt', SECOND);
  },

  async 'a deleted file moves to the trash'(tab) {
    await tab.button(`Delete ${NAME}`).click();
    await tab.submit('Move to trash');
    await eventually(async () => assert.deepEqual((await readdir(bucket)).sort(), ['.Trash', 'notes.txt']));
    const [user] = await readdir(`${bucket}/.Trash`);
    const trashed = await readdir(`${bucket}/.Trash/${user}`, { recursive: true });
    assert(
      trashed.some((path) => path.endsWith(NAME)),
      `the trash has ${trashed}`,
    );
    await takeSnapshot(tab, 'tuesday');
  },

  async 'the slider shows the past, and compares two snapshots'(tab) {
    await tab.page.getByRole('slider').press('ArrowLeft');
    await tab.card('Content in tuesday').waitFor();
    await tab.page.keyboard.press('ArrowLeft');
    await tab.see('Deleted since', tab.card('Content in monday'));
    await tab.see('Changed since', tab.card('Content in monday'));
    await tab.page.getByLabel('Compare with').selectOption('tuesday');
    await tab.see(NAME, tab.card('From monday to tuesday'));
    await tab.inspect('slider');
  },

  async 'restored files are in the mount again'(tab) {
    await tab.button(`Restore ${NAME}`).click();
    await tab.submit('Restore');
    await expectInMount(NAME, FIRST);
    await tab.button('Restore notes.txt').click();
    await tab.see('Replace', tab.card('Changes'));
    await tab.submit('Restore');
    await expectInMount('notes.txt', FIRST);
  },

  async 'a renamed file has its new name in the mount'(tab) {
    await tab.page.getByRole('slider').press('End');
    await tab.button('Rename notes.txt').click();
    await tab.submit('Rename', { Name: 'minutes.txt' });
    await expectInMount('minutes.txt', FIRST);
  },

  async 'the history names the rename, and leads to the earlier name'(tab) {
    await tab.link('History').click();
    await tab.see('notes.txt → minutes.txt', tab.card('History'));
    await tab.inspect('history');
    await tab.page.getByRole('link', { name: 'notes.txt', exact: true }).first().click();
    await tab.page.getByRole('heading', { name: 'notes.txt' }).waitFor();
    await tab.see('notes.txt → minutes.txt', tab.card('History'));
    await tab.link('Files').click();
  },

  async 'a file leaves the trash, but replaces no other'(tab) {
    await tab.button('Delete minutes.txt').click();
    await tab.submit('Move to trash');
    await writeFile(`${bucket}/minutes.txt`, SECOND);
    await tab.open('browse?path=/team/documents/.Trash/root/Current');
    await tab.button('Restore minutes.txt').click();
    await tab.fill({ 'Path in /team/documents': '[a]*.txt' });
    await tab.see(String.raw`'/team/documents/\[a]\*.txt'`, tab.dialog);
    await tab.fill({ 'Path in /team/documents': 'minutes.txt' });
    await tab.button('Restore', tab.dialog).click();
    await tab.see('/team/documents/minutes.txt exists', tab.dialog.getByRole('alert'));
    await tab.submit('Restore', { 'Path in /team/documents': 'old/minutes.txt' });
    await expectInMount('old/minutes.txt', FIRST);
    await expectInMount('minutes.txt', SECOND);
  },

  async 'a directory is restored after a preview, and nothing beside it'(tab) {
    await takeSnapshot(tab, 'wednesday');
    await rm(`${bucket}/old/minutes.txt`);
    for (const path of ['old/ransom.txt', 'minutes.txt']) await writeFile(`${bucket}/${path}`, 'Pay.');
    await tab.open('browse?path=/team/documents&snapshot=wednesday');
    await tab.button('Restore old').click();
    await expectPlan(tab, ['Bring back', 'old/minutes.txt', 'Remove', 'old/ransom.txt']);
    await tab.inspect('restore');
    assert.deepEqual(await readdir(`${bucket}/old`), ['ransom.txt']);
    await tab.submit('Restore');
    assert.deepEqual(await readdir(`${bucket}/old`), ['minutes.txt']);
    await expectInMount('minutes.txt', 'Pay.');
  },

  async 'the whole bucket is restored'(tab) {
    await tab.button('Restore this bucket').click();
    await expectPlan(tab, ['Replace', 'minutes.txt']);
    await tab.submit('Restore');
    await expectInMount('minutes.txt', SECOND);
  },

  async 'the first version of a deleted key is downloaded and restored'(tab) {
    const file = inMount('archive/versioned/report.txt');
    await writeFile(file, FIRST);
    await writeFile(file, SECOND);
    await rm(file);
    await tab.open('browse?path=/archive/versioned');
    await tab.button('Versions').click();
    await tab.see('Deleted', tab.card('Content'));
    await tab.inspect('versions');
    const oldest = (role, name) => tab.page.getByRole(role, { name }).last().click();
    const [download] = await Promise.all([tab.page.waitForEvent('download'), oldest('link', /^Download report/)]);
    assert.equal(await text(await download.createReadStream()), FIRST);
    await oldest('button', /^Restore report/);
    await tab.submit('Restore');
    await eventually(async () => assert.equal(await readFile(file, 'utf8'), FIRST));
  },

  async 'a deleted tree is restored, and a deleted file is purged'(tab) {
    const [tree, secret] = [inMount('archive/kept/tree'), inMount('archive/kept/secret.txt')];
    await mkdir(tree);
    await writeFile(`${tree}/report.txt`, FIRST);
    await writeFile(secret, SECOND);
    await rm(tree, { recursive: true });
    await rm(secret);
    await tab.open('browse?path=/archive/kept');
    await tab.button('Deleted').click();
    await tab.see('secret.txt', tab.card('Content'));
    await tab.inspect('deleted');
    await tab.page.getByRole('button', { name: /^Restore tree/ }).click();
    await tab.submit('Restore');
    await eventually(async () => assert.equal(await readFile(`${tree}/report.txt`, 'utf8'), FIRST));
    await tab.page.getByRole('button', { name: /^Purge secret/ }).click();
    await tab.submit('Purge');
    await tab.see('No deleted file is kept here');
  },

  async 'Cancel stops the deletion of several files'(tab) {
    const many = inMount('archive/kept/many');
    await mkdir(many);
    for (const name of ['a', 'b', 'c']) await writeFile(`${many}/${name}`, name, { flush: true });
    await tab.open('browse?path=/archive/kept/many');
    const first = Promise.withResolvers();
    await tab.page.route('**/actions', first.resolve, { times: 1 });
    await tab.page.getByLabel('Select this page').check();
    await tab.button('Delete 3 items').click();
    await tab.page.locator('dialog [type=submit]').click();
    const request = await first.promise;
    await tab.button('Cancel').click();
    await request.continue();
    await tab.see('Cancelled. Deleted 1 of 3 items.');
    assert.deepEqual((await readdir(many)).sort(), ['b', 'c']);
  },

  async 'a sign-out empties the queue of uploads'(tab) {
    await choose(tab, 'b', SECOND);
    await tab.see('This name exists already');
    await tab.button('Sign out').click();
    await tab.see('1 file could not be uploaded');
    assert.equal(await tab.card('Uploads').count(), 0);
  },
});
