// Builds the files that Recon embeds: `node build.js [DIRECTORY]`. The same sources always give the same bytes.

import { copyFile, mkdir, readFile } from 'node:fs/promises';
import { join, resolve } from 'node:path';
import { fileURLToPath } from 'node:url';
import { build } from 'esbuild';

const root = fileURLToPath(new URL('.', import.meta.url));
const outdir = resolve(process.argv[2] ?? join(root, 'bundle'));
const { dependencies } = JSON.parse(await readFile(join(root, 'package.json'), 'utf8'));

async function notice(name) {
  const licence = await readFile(join(root, 'node_modules', name, 'LICENSE'), 'utf8');
  return `/*! ${name} ${dependencies[name]}\n\n${licence.replaceAll('\r', '').trim()}\n*/`;
}

const notices = await Promise.all(Object.keys(dependencies).map(notice));
await mkdir(outdir, { recursive: true });
await build({
  absWorkingDir: root,
  entryPoints: [
    { in: 'src/main.tsx', out: 'app' },
    { in: 'src/styles/index.css', out: 'app' },
  ],
  outdir,
  bundle: true,
  minify: true,
  lineLimit: 500,
  target: ['chrome116', 'firefox124', 'safari17.4'],
  jsx: 'automatic',
  jsxImportSource: 'preact',
  footer: { js: notices.join('\n'), css: await notice('uplot') },
});
for (const name of ['index.html', 'icon.svg']) {
  await copyFile(join(root, 'src', name), join(outdir, name));
}
