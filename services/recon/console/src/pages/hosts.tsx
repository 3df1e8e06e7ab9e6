// The hosts, their services and their places. Their changes need root, so the page gives only the commands.

import { usePoll } from '../api.ts';
import { number, shell, size } from '../format.ts';
import type { Schema } from '../types.ts';
import { show } from '../ui/dialogs.tsx';
import { Badge, Button, Card, type Column, Loaded, Meter, PageHead, Table, TitledCommand } from '../ui/parts.tsx';

type Host = Schema<'Host'>;
type Domain = Schema<'Domain'>;

const STATES: Record<string, [label: string, tone: string]> = {
  UP: ['Up', 'healthy'],
  STARTING: ['Not ready', 'warning'],
  DOWN: ['Down', 'critical'],
  UNKNOWN: ['Unknown', ''],
};

function state({ isRemoving, services }: Host) {
  if (isRemoving) return <Badge tone="notice">Removing</Badge>;
  const states = [...new Set(services.map((it) => it.state))];
  const [label, tone] = states.length === 1 ? STATES[states[0]] : ['Degraded', 'warning'];
  return <Badge tone={tone}>{label}</Badge>;
}

function service(it: Schema<'HostService'>) {
  const [label, tone] = STATES[it.state];
  return (
    <Badge tone={tone}>
      {it.name}
      {it.state !== 'UP' && `: ${label.toLowerCase()}`}
    </Badge>
  );
}

const showCommands = ({ address }: Host) =>
  show({
    title: `Commands for ${address}`,
    text: (
      <>
        <p>Run them as root.</p>
        <TitledCommand title="Start its services, on that host" text="ozone host start" />
        <TitledCommand title="Check that it may stop, on a manager" text={shell`ozone host ok-to-stop ${address}`} />
        <TitledCommand title="Remove it permanently, on another manager" text={shell`ozone host remove ${address}`} />
      </>
    ),
  });

const HOSTS: Column<Host>[] = [
  ['Host', (host) => <strong>{host.address}</strong>],
  ['State', state],
  ['Services', (host) => <span class="replicas">{host.services.map(service)}</span>],
  ['Release', (host) => [...new Set(host.services.flatMap((it) => it.version ?? []))].join(', ') || '–'],
  [
    'Actions',
    (host) => (
      <Button kind="small" aria-label={`Commands for ${host.address}`} onClick={() => showCommands(host)}>
        Commands
      </Button>
    ),
    'actions',
  ],
];

function fill(used: number, free: number) {
  if (used + free === 0) return '–';
  return (
    <div class="limit">
      {size(used)} of {size(used + free)}
      <Meter value={used} most={used + free} warns />
    </div>
  );
}

const place = ({ level, name, depth }: Domain) => (
  <span style={{ paddingLeft: `${depth * 1.25}rem` }}>
    <span class="muted">{level}</span> <strong>{name}</strong>
  </span>
);

function Topology({ domains }: { domains: Domain[] }) {
  const columns: Column<Domain>[] = [
    ['Place', place],
    ['Datanodes', (it) => number(it.datanodes)],
    ['Disk', (it) => fill(it.used - it.ssdUsed, it.free - it.ssdFree)],
  ];
  if (domains.some((it) => it.ssdUsed + it.ssdFree > 0)) columns.push(['SSD', (it) => fill(it.ssdUsed, it.ssdFree)]);
  // Two machines can have one host name, so the position is the key.
  const rows = domains.map((it, at) => ({ ...it, key: String(at) }));
  return <Table<(typeof rows)[number]> columns={columns} rows={rows} rowKey={(it) => it.key} empty="No datanode is known." />;
}

export function Hosts() {
  const list = usePoll('hosts');
  return (
    <>
      <PageHead title="Hosts" note="The hosts that run servers. Hosts that only mount the cluster are listed under Live, Clients." />
      <Card title="Hosts and services">
        {list.data?.isComplete === false && <p class="obstacle">There is no SCM leader, so the list shows only OMs and SCMs.</p>}
        <Loaded of={list}>
          {({ hosts }) => <Table columns={HOSTS} rows={hosts} rowKey={(host) => host.address} empty="No host answers." />}
        </Loaded>
      </Card>
      {list.data?.isComplete && (
        <Card title="Zones, racks and machines" note="Sizes include all copies.">
          <Topology domains={list.data.topology} />
        </Card>
      )}
    </>
  );
}
