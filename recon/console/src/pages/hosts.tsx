// The hosts and their services. Their changes need root, so the page gives only the commands.

import { usePoll } from '../api.ts';
import { shell } from '../format.ts';
import type { Schema } from '../types.ts';
import { show } from '../ui/dialogs.tsx';
import { Badge, Button, Card, type Column, Loaded, PageHead, Table, TitledCommand } from '../ui/parts.tsx';

type Host = Schema<'Host'>;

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
        <TitledCommand title="Remove it for good, on another manager" text={shell`ozone host remove ${address}`} />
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

export function Hosts() {
  const list = usePoll('hosts');
  return (
    <>
      <PageHead title="Hosts" note="The hosts that run servers. Those that only mount are under Live, Clients." />
      <Card title="Hosts and services">
        {list.data?.isComplete === false && <p class="obstacle">No SCM leads, so the list has only OMs and SCMs.</p>}
        <Loaded of={list}>
          {({ hosts }) => <Table columns={HOSTS} rows={hosts} rowKey={(host) => host.address} empty="No host answers." />}
        </Loaded>
      </Card>
    </>
  );
}
