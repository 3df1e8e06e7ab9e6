// The sign-in at a real issuer, with security on. OZONE is a JSON list: the command of an administrator.

import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { once } from 'node:events';
import { writeFile } from 'node:fs/promises';
import { createServer } from 'node:http';
import { join } from 'node:path';
import { promisify } from 'node:util';
import Provider from 'oidc-provider';
import { eventually, runSteps } from './browser.js';

const { CONSOLE_URL, OZONE } = process.env;
const [program, ...options] = JSON.parse(OZONE);
const ozone = (line) => promisify(execFile)(program, [...options, ...line.split(' ')]);
const SECRET = 'a secret: with = and + & %';
const GROUPS = { ann: ['analysts'], bo: ['analysts'], eve: ['sales'] };

/** Its host differs from the console's, so the browser applies its rules for cookies across sites. */
async function startIssuer(name, client) {
  const server = createServer().listen(0, '127.0.0.2').unref();
  await once(server, 'listening');
  const url = `http://127.0.0.2:${server.address().port}`;
  const provider = new Provider(url, {
    clients: [{ client_id: 'console', redirect_uris: [`${CONSOLE_URL}/sign-in/${name}/callback`], ...client }],
    pkce: { required: () => true },
    claims: { openid: ['sub'], profile: ['preferred_username', 'groups'] },
    conformIdTokenClaims: false,
    findAccount: (_, id) => ({ accountId: id, claims: () => ({ sub: id, preferred_username: id, groups: GROUPS[id] }) }),
  });
  // Its pages would load a font from the internet.
  provider.use(async (context, next) => {
    await next();
    if (typeof context.body === 'string') context.body = context.body.replace(/@import[^)]*\);/g, '');
  });
  server.on('request', provider.callback());
  return { url, server };
}

const corp = await startIssuer('corp', { token_endpoint_auth_method: 'none' });
const partner = await startIssuer('partner', { client_secret: SECRET });

async function signIn(tab, issuer, name) {
  await tab.page.context().clearCookies();
  await tab.page.goto(`${CONSOLE_URL}/`);
  await tab.link(`Sign in with ${issuer}`).click();
  await tab.page.locator('[name=login]').fill(name);
  await tab.page.locator('[name=password]').fill('any');
  await tab.button('Sign-in').click();
  await tab.button('Continue').waitFor();
  const callback = tab.page.waitForRequest(/\/callback\?/);
  await tab.button('Continue').click();
  return (await callback).url();
}

const userOf = async (tab) => (await tab.request('session')).body.user;
const readNote = (tab) => tab.page.evaluate(async () => (await fetch('api/v1/file?path=/s3v/shared/note.txt')).text());

await runSteps(
  {
    async 'three commands give a team a bucket'(tab) {
      await ozone(`issuer add corp ${corp.url} --client-id console --user-claim preferred_username`);
      await ozone('group add team --bucket shared');
      await ozone('issuer map corp groups=analysts --group team');
      await tab.open();
      await tab.link('Sign in with corp').waitFor();
      await tab.inspect('sign-in-at-issuer');
    },

    async 'a member signs in, uploads a file, and shares it no longer than the session'(tab) {
      await signIn(tab, 'corp', 'ann');
      await tab.see('ann@corp');
      await tab.open('browse?path=/s3v/shared');
      await tab.button('Upload').waitFor();
      await tab.page
        .locator('input[type=file]')
        .first()
        .setInputFiles({ name: 'note.txt', mimeType: 'text/plain', buffer: Buffer.from('hello') });
      await eventually(async () => assert.equal(await readNote(tab), 'hello'));
      const { body } = await tab.request('actions', { action: 'share', path: '/s3v/shared/note.txt', snapshot: '', seconds: 86400 });
      assert(body.expires <= Date.now() + 12 * 3600_000, JSON.stringify(body));
      await tab.button('Delete note.txt').waitFor();
      assert.equal((await tab.request('users')).status, 403);
      assert.match((await tab.request('actions', { action: 'createKey', user: 'ann@corp' })).body.message, /no lasting key/);
    },

    async 'a sign-out ends the cookie'(tab) {
      const cookies = await tab.page.context().cookies();
      await tab.button('Sign out').click();
      await tab.link('Sign in with corp').waitFor();
      await tab.page.context().addCookies(cookies);
      assert.equal(await userOf(tab), null);
    },

    async 'a code serves neither another browser nor a second sign-in'(tab) {
      const callback = new URL(await signIn(tab, 'corp', 'bo'));
      await tab.see('bo@corp');
      assert.match(await (await fetch(callback)).text(), /this browser has not begun it/);
      const begun = await fetch(`${CONSOLE_URL}/sign-in/corp`, { redirect: 'manual' });
      const headers = { cookie: begun.headers.get('set-cookie').split(';')[0] };
      assert.match(await (await fetch(callback, { headers })).text(), /this browser has not begun it/);
      callback.searchParams.set('state', new URL(begun.headers.get('location')).searchParams.get('state'));
      assert.match(await (await fetch(callback, { headers })).text(), /has not accepted the code.*invalid_grant/);
    },

    async 'a session ends when its user is disabled'(tab) {
      assert.equal(await readNote(tab), 'hello');
      await ozone('user disable bo@corp');
      assert.notEqual(await readNote(tab), 'hello');
      await tab.link('Sign in with corp').waitFor();
      await signIn(tab, 'corp', 'bo');
      await tab.see(/The sign-in has failed.*disabled/);
    },

    async 'a person without a rule is told why'(tab) {
      await signIn(tab, 'corp', 'eve');
      await tab.see(/subject "eve" of issuer 'corp' is refused: no rule/);
    },

    async 'a client with a secret signs an administrator in, whose session outlasts the issuer'(tab) {
      const file = join(import.meta.dirname, 'secret');
      await writeFile(file, `${SECRET}\n`);
      await ozone(`issuer add partner ${partner.url} --client-id console --client-secret-file ${file}`);
      await ozone('issuer map partner sub=ann --user root');
      await signIn(tab, 'partner', 'ann');
      await tab.link('Cluster').waitFor();
      partner.server.close().closeAllConnections();
      assert.equal((await tab.request('actions', { action: 'setUser', user: 'bo@corp', disabled: false })).status, 200);
    },

    async 'an administrator sees who may use the bucket'(tab) {
      await tab.open('browse?path=/s3v/shared&view=settings');
      await tab
        .card('Who may use it')
        .getByRole('row')
        .filter({ hasText: 'group team' })
        .getByText(/^Policy /)
        .first()
        .waitFor();
      await tab.inspect('grantees');
    },

    async 'a disabled user loses the keys that it has made for others'(tab) {
      const makers = async (user) => (await tab.request(`people/keys?user=${user}`)).body.map((key) => key.creator);
      await ozone('config set ozone.administrators=cy --force');
      const [accessKey, secret] = (await ozone('s3 createkey --console -u cy')).stdout.match(/(?<==)\S+/g);
      const headers = { authorization: `Basic ${btoa(`${accessKey}:${secret}`)}`, 'x-csrf-token': 'any' };
      const body = JSON.stringify({ action: 'createKey', user: 'bo@corp' });
      const made = await (await fetch(`${CONSOLE_URL}/api/v1/actions`, { method: 'POST', headers, body })).json();
      assert.deepEqual(await makers('bo@corp'), ['cy']);
      await ozone('config unset ozone.administrators --force');
      await tab.open('users');
      await tab.button('Disable cy').click();
      await tab.see(made.accessKey, tab.dialog);
      await tab.dialog.getByLabel('Delete these keys').check();
      await tab.submit('Disable');
      assert.deepEqual(await makers('bo@corp'), []);
    },

    async 'a session ends with its issuer'(tab) {
      await ozone('issuer remove partner');
      await tab.link('Sign in with corp').waitFor();
    },
  },
  [corp.url, partner.url],
);
