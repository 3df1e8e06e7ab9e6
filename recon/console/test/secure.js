// A cluster with security on, and the key of a user that is no administrator.

import assert from 'node:assert/strict';
import { readFile } from 'node:fs/promises';
import { inMount, runSteps } from './browser.js';

async function expectOnlySignIn(tab) {
  await tab.page.getByRole('heading', { name: 'Sign in' }).waitFor();
  assert.equal(await tab.page.getByRole('link').count(), 0);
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

  async 'a change without the right shows the refusal'(tab) {
    await tab.button('New volume').click();
    await tab.dialog.getByLabel('Name').fill('mine');
    await tab.page.keyboard.press('Enter');
    await tab.see(/permission|denied|administrator/i, tab.dialog.getByRole('alert'));
    await tab.submit('Cancel');
  },

  async 'a user restores its own file in the bucket of another, but not the bucket'(tab) {
    for (const bucket of ['gdpr', 'encrypted']) {
      await tab.open(`browse?path=/shared/${bucket}&snapshot=monday`);
      await tab.button(`Restore ${bucket}.txt`).click();
      await tab.submit('Restore');
      assert.equal(await readFile(inMount('shared', bucket, `${bucket}.txt`), 'utf8'), 'mine');
    }
    await tab.button('Restore this bucket').click();
    await tab.see('Only bucket owners', tab.dialog.getByRole('alert'));
    await tab.submit('Done');
  },

  async 'nothing is shown after the sign-out'(tab) {
    await tab.button('Sign out').click();
    await expectOnlySignIn(tab);
  },
});
