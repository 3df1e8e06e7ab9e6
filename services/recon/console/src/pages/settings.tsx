// The settings of the cluster, as in `ozone config`.

import { useState } from 'preact/hooks';
import { act, usePoll } from '../api.ts';
import { moment, shell } from '../format.ts';
import type { Reply, Schema } from '../types.ts';
import { type Dialog, ask, show } from '../ui/dialogs.tsx';
import {
  Badge,
  Button,
  Card,
  Choice,
  type Column,
  Loaded,
  type Option,
  PageHead,
  Pager,
  Prose,
  Table,
  TitledCommand,
} from '../ui/parts.tsx';

type Setting = Schema<'SettingInfo'>;

const SCOPES: Option[] = [
  ['', 'Changed'],
  ['all', 'All'],
];
const LISTED_CHANGES = 20;
const ONLY_ROOT =
  'This setting affects permissions or the safety of data, so the console may not change it. Run the command as root on a manager.';
const BY_HAND =
  'Only a cluster that was created by `ozone init` stores settings. Edit `ozone-site.xml` on each host, or pass `--set` to `ozone up`.';
const shown = (value?: string | null) => (value ? <code>{value}</code> : <span class="muted">{value === '' ? 'Empty' : 'Default'}</span>);

/** A form without the field `value` returns the key to its default. */
function change({ key, description, isCritical, readers }: Setting, revision: number, { confirm, ...form }: Dialog) {
  const text = (
    <>
      <p>
        <Prose text={description} />
      </p>
      <p class="muted">{readers.length ? `A change needs a restart of: ${readers.join(', ')}.` : 'A change needs no restart.'}</p>
      {isCritical && <p class="obstacle">{ONLY_ROOT}</p>}
    </>
  );
  if (isCritical) show({ ...form, text });
  else
    ask({
      ...form,
      text,
      confirm,
      run: ({ value }) => act({ action: 'changeSetting', revision, key, value }).then(() => `Changed ${key}.`),
    });
}

const set = (setting: Setting, revision: number) =>
  change(setting, revision, {
    title: `Set ${setting.key}`,
    fields: [{ name: 'value', label: 'Value', value: setting.value ?? '', optional: true }],
    command: ({ value }) => shell`ozone config set ${`${setting.key}=${value}`}`,
    confirm: 'Save',
  });

const unset = (setting: Setting, revision: number) =>
  change(setting, revision, {
    title: `Unset ${setting.key}`,
    command: () => shell`ozone config unset ${setting.key}`,
    confirm: 'Use the default',
  });

function Values({ keys, revision }: { keys: Setting[]; revision: number }) {
  const [[scope, setScope], [search, setSearch]] = [useState(''), useState('')];
  const matches = (it: Setting) => `${it.key} ${it.description}`.toLowerCase().includes(search.trim().toLowerCase());
  const rows = keys.filter((it) => (scope || it.value != null) && matches(it));
  const columns: Column<Setting>[] = [
    [
      'Key',
      (it) => (
        <div>
          <strong>{it.key}</strong> {it.isCritical && <Badge>Only root</Badge>}
          <p class="muted">
            <Prose text={it.description} />
          </p>
        </div>
      ),
    ],
    ['Value', (it) => shown(it.value), 'setting'],
    [
      'Actions',
      (it) => (
        <div class="buttons">
          {it.value != null && (
            <Button kind="small" aria-label={`Unset ${it.key}`} onClick={() => unset(it, revision)}>
              Unset
            </Button>
          )}
          <Button kind="small" aria-label={`Set ${it.key}`} onClick={() => set(it, revision)}>
            Set
          </Button>
        </div>
      ),
      'actions',
    ],
  ];
  const find = (text: string) => {
    setSearch(text);
    setScope(text ? 'all' : '');
  };
  const tools = (
    <>
      <label class="inline">
        Search <input value={search} onInput={({ currentTarget }) => find(currentTarget.value)} />
      </label>
      <Choice label="Keys" options={SCOPES} value={scope} onChange={setScope} />
    </>
  );
  const empty = search ? 'No key matches.' : 'All keys have their defaults. Search for a key to set it.';
  return (
    <Card title="Values" tools={tools}>
      <Table columns={columns} rows={rows} rowKey={(it) => it.key} empty={empty} />
    </Card>
  );
}

const DIFFERENCES: Column<Schema<'Difference'>>[] = [
  ['Key', (it) => <strong>{it.key}</strong>],
  ['Host', (it) => it.host],
  ['Services', (it) => it.services.join(', ')],
  ['Running', (it) => shown(it.running)],
  ['Cluster', (it) => shown(it.cluster)],
  ['State', (it) => (it.reason === 'restart' ? <Badge tone="warning">Needs a restart</Badge> : <Badge tone="notice">Overridden</Badge>)],
];

const Differences = ({ differences, unreported }: Reply<'settings'>) => (
  <Card title="Pending restarts and overrides">
    <Table
      columns={DIFFERENCES}
      rows={differences}
      rowKey={(it) => `${it.key} ${it.host} ${it.services}`}
      empty="No service reports a difference."
    />
    {unreported.length > 0 && <p class="obstacle footnote">No report from: {unreported.join(', ')}.</p>}
    {differences.some((it) => it.reason === 'restart') && (
      <TitledCommand title="Restart one host at a time, as root on a manager" text="ozone host restart --all" />
    )}
  </Card>
);

const CHANGES: Column<Schema<'SettingChange'>>[] = [
  ['Key', (it) => <strong>{it.key}</strong>],
  ['Before', (it) => shown(it.before)],
  ['After', (it) => shown(it.after)],
  ['User', (it) => it.user],
  ['Time', (it) => moment(it.timeMs)],
];

function History({ history }: Reply<'settings'>) {
  const [starts, setStarts] = useState<number[]>([]);
  const start = starts.at(-1) ?? 0;
  const end = start + LISTED_CHANGES;
  return (
    <Card title="History">
      <Table columns={CHANGES} rows={history.slice(start, end)} rowKey={(it) => `${it.timeMs} ${it.key}`} empty="No changes yet." />
      <Pager starts={starts} next={end < history.length && end} onChange={setStarts} />
    </Card>
  );
}

function cards(data: Reply<'settings'>) {
  if (data.revision == null)
    return (
      <Card title="Values">
        <p>
          <Prose text={BY_HAND} />
        </p>
      </Card>
    );
  return (
    <>
      <Values keys={data.keys} revision={data.revision} />
      <Differences {...data} />
      <History {...data} />
    </>
  );
}

export function Settings() {
  const settings = usePoll('settings', {}, 5000);
  return (
    <>
      <PageHead title="Settings" note="The values for all hosts. The ozone-site.xml of a host overrides them." />
      <Loaded of={settings}>{cards}</Loaded>
    </>
  );
}
