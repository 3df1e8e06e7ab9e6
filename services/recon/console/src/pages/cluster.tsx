// Servers, disks, pipelines, containers and long tasks.

import { useState } from 'preact/hooks';
import { act, usePoll } from '../api.ts';
import { counted, duration, number, sentence, shell, size, words } from '../format.ts';
import type { Schema } from '../types.ts';
import { ask, show } from '../ui/dialogs.tsx';
import {
  Badge,
  Button,
  Card,
  Choice,
  type Column,
  Command,
  Figures,
  FromLeader,
  Loaded,
  Meter,
  PageHead,
  Pager,
  Table,
} from '../ui/parts.tsx';
import { Backups, Certificates } from './protection.tsx';

type Node = Schema<'DatanodeInfo'>;

const CONTAINERS_PER_PAGE = 20;
const TONES: Record<string, string> = {
  HEALTHY: 'healthy',
  STALE: 'warning',
  DEAD: 'critical',
  LEADER: 'healthy',
  DOWN: 'critical',
  OPEN: 'healthy',
  MISSING: 'critical',
};
const State = ({ of, otherwise }: { of: string; otherwise?: string }) => <Badge tone={TONES[of] ?? otherwise}>{words(of)}</Badge>;

const drain = ({ uuid, address }: Node) =>
  ask({
    title: `Drain ${address}`,
    text: 'The cluster copies the containers of this datanode to others. Once it is decommissioned, you can remove it permanently.',
    command: () => shell`ozone admin datanode decommission ${uuid}`,
    confirm: 'Drain',
    danger: true,
    run: () => act({ action: 'decommission', datanode: uuid }).then(() => `Draining ${address}.`),
  });

const maintain = ({ uuid, address }: Node) =>
  ask({
    title: `Maintain ${address}`,
    text: 'Once it is in maintenance, you can stop this datanode for a while. The cluster does not replace its copies.',
    fields: [
      {
        name: 'hours',
        label: 'Hours',
        type: 'number',
        min: 1,
        optional: true,
        hint: 'The datanode returns to service after this time. Leave empty for no time limit.',
      },
    ],
    command: ({ hours }) => `ozone admin datanode maintenance ${hours && `--end ${hours} `}${uuid}`,
    confirm: 'Start maintenance',
    run: ({ hours }) =>
      act({ action: 'maintain', datanode: uuid, hours: Number(hours) || null }).then(() => `${address} enters maintenance.`),
  });

const recommission = ({ uuid, address }: Node) =>
  ask({
    title: `Return ${address} to service`,
    text: 'The datanode accepts new data again.',
    command: () => shell`ozone admin datanode recommission ${uuid}`,
    confirm: 'Return to service',
    run: () => act({ action: 'recommission', datanode: uuid }).then(() => `${address} is in service.`),
  });

const explainAdding = (count: number) =>
  show({
    title: 'Add a datanode',
    text: (
      <>
        <p>
          On the new host, install the package and join with a token for a datanode (docs/operations/installation.md). The datanode appears
          here once it runs:
        </p>
        <Command text="echo TOKEN | ozone join ADDRESS -" />
        <p>
          For a cluster of <code>ozone up</code>, stop it and start it again with this option:
        </p>
        <Command text={`--datanodes ${count + 1}`} label="Copy the option" />
      </>
    ),
  });

function Disk({ location, failure, stalled, storage: { capacity, free, blocks } }: Schema<'Disk'>) {
  return (
    <div class="disk">
      <code>{location}</code>
      {failure != null && (
        <p>
          <Badge tone="critical">Failed</Badge> {failure}
        </p>
      )}
      {stalled && (
        <p>
          <Badge tone="warning">Stalled</Badge>
        </p>
      )}
      <Meter value={capacity - free} most={capacity} warns />
      <small class="muted">
        {size(blocks)} of data · {size(free)} free of {size(capacity)}
      </small>
    </div>
  );
}

function Datanode({ node }: { node: Node }) {
  const doubt = node.silent ? 'Silent' : node.probeFailure && 'Unreachable';
  const button = (label: string, open: (node: Node) => void) => (
    <Button kind="small" aria-label={`${label}: ${node.address}`} onClick={() => open(node)}>
      {label}
    </Button>
  );
  return (
    <article class="card node">
      <div class="card-head">
        <h3>{node.address}</h3>
        <div class="buttons">
          {doubt && node.state === 'HEALTHY' ? <Badge tone="warning">{doubt}</Badge> : <State of={node.state} />}
          {node.opState !== 'IN_SERVICE' && <State of={node.opState} otherwise="notice" />}
        </div>
      </div>
      <p class="muted">
        {counted(node.containers, 'container')} · {counted(node.pipelines.length, 'pipeline')}
        {node.version && ` · version ${node.version}`}
        {node.silent && ` · last heartbeat ${duration(Date.now() - node.lastHeartbeat)} ago`}
      </p>
      {node.disks.map((disk) => (
        <Disk {...disk} />
      ))}
      <div class="buttons">
        {node.opState === 'IN_SERVICE' ? [button('Maintain', maintain), button('Drain', drain)] : button('Return to service', recommission)}
      </div>
    </article>
  );
}

const amount = (value: number, unit: string) => (unit === 'bytes' ? size(value) : `${number(value)} ${unit}`);
const TASKS: Column<Schema<'Task'>>[] = [
  ['Task', (task) => <strong>{task.name}</strong>],
  ['Remaining', (task) => amount(task.remaining, task.unit), 'number'],
  ['Rate', (task) => (task.perSecond == null ? '–' : `${amount(task.perSecond, task.unit)}/s`), 'number'],
  ['Expected end', (task) => (task.secondsLeft == null ? 'Unknown' : `in ${duration(task.secondsLeft * 1000)}`), 'number'],
  ['Obstacle', (task) => (task.obstacle ? <span class="obstacle">{sentence(task.obstacle)}</span> : 'None')],
];
const MEMBERS: Column<Schema<'Server'>>[] = [
  [
    'Server',
    (member) => (
      <strong>
        {member.service} {member.name !== member.address && member.name}
      </strong>
    ),
  ],
  ['Address', (member) => member.address],
  ['Role', (member) => <State of={member.role} />],
];
const PIPELINES: Column<Schema<'PipelineInfo'>>[] = [
  ['Pipeline', (pipeline) => <code title={pipeline.pipelineId}>{pipeline.pipelineId.slice(0, 8)}</code>],
  ['State', (pipeline) => <State of={pipeline.status} />],
  ['Replication', (pipeline) => pipeline.replicationFactor],
  ['Datanodes', (pipeline) => pipeline.datanodes.map((node) => node.address ?? node.hostName).join(', ')],
  ['Open containers', (pipeline) => number(pipeline.containers), 'number'],
  ['Age', (pipeline) => duration(pipeline.duration), 'number'],
];
function copies({
  actualReplicaCount: actual,
  expectedReplicaCount: expected,
  minReplicaCount: least,
}: Schema<'Container' | 'UnhealthyContainer'>) {
  if (actual == null) return 'No data';
  const text = `${actual} of ${expected}${least > 1 ? ' units' : ''}`;
  return actual < expected ? <Badge tone={actual >= least ? 'warning' : 'critical'}>{text}</Badge> : text;
}
const replica = ({ datanodeAddress, datanodeHost, replicaIndex, state }: Schema<'Replica'>) => (
  <Badge tone={state === 'UNHEALTHY' ? 'critical' : ''}>
    {replicaIndex > 0 && `Unit ${replicaIndex} · `}
    {datanodeAddress ?? datanodeHost} · {words(state)}
  </Badge>
);
const replicas = (container: Schema<'Container' | 'UnhealthyContainer'>) => <span class="replicas">{container.replicas.map(replica)}</span>;
const CONTAINERS: Column<Schema<'Container'>>[] = [
  ['Container', (container) => <strong>#{container.ContainerID}</strong>],
  ['State', (container) => <State of={container.state} />],
  ['Replicas', replicas],
  ['Copies', copies, 'number'],
  ['Blocks of files', (container) => number(container.NumberOfKeys), 'number'],
  ['Size', (container) => size(container.usedBytes), 'number'],
];
const UNHEALTHY: Column<Schema<'UnhealthyContainer'>>[] = [
  ['Container', (container) => <strong>#{container.containerID}</strong>],
  ['Health', (container) => <State of={container.containerState} otherwise="warning" />],
  ['Replicas', replicas],
  ['Copies', copies, 'number'],
  ['Blocks of files', (container) => number(container.keys), 'number'],
];

function Containers() {
  const [[filter, setFilter], [starts, setStarts]] = [useState(''), useState<number[]>([])];
  const [limit, after] = [CONTAINERS_PER_PAGE, starts.at(-1)];
  const unhealthy = usePoll(filter !== '' && 'containers/unhealthy', { limit, minContainerId: after }, 5000);
  const all = usePoll(filter === '' && 'containers', { limit, prevKey: after }, 5000);
  const totals = usePoll('clusterState', {}, 5000).data;
  const page = all.data?.data;
  const next = filter ? unhealthy.data?.lastKey : page?.containers.length === limit && page.prevKey;
  const choose = (chosen: string) => {
    setFilter(chosen);
    setStarts([]);
  };
  return (
    <Card
      title="Containers"
      tools={
        <Choice
          label="Containers to list"
          options={[
            ['', 'All'],
            ['unhealthy', 'Unhealthy'],
          ]}
          value={filter}
          onChange={choose}
        />
      }
    >
      <Figures
        items={[
          ['In all', number(totals?.containers)],
          ['Open', number(totals?.openContainers)],
          ['Missing', number(totals?.missingContainers)],
        ]}
      />
      {filter ? (
        <Loaded of={unhealthy}>
          {({ containers }) => (
            <Table
              columns={UNHEALTHY}
              rows={containers}
              rowKey={(it) => `${it.containerID} ${it.containerState}`}
              empty="No unhealthy containers."
            />
          )}
        </Loaded>
      ) : (
        <Loaded of={all}>
          {({ data }) => <Table columns={CONTAINERS} rows={data.containers} rowKey={(it) => it.ContainerID} empty="No containers." />}
        </Loaded>
      )}
      <Pager starts={starts} next={next} onChange={setStarts} />
    </Card>
  );
}

export function Cluster() {
  const [nodes, live, pipelines] = [usePoll('datanodes'), usePoll('live'), usePoll('pipelines', {}, 5000)];
  const sorted = (all: Node[]) => all.toSorted((a, b) => a.address.localeCompare(b.address, 'en', { numeric: true }));
  return (
    <>
      <PageHead title="Cluster" note="The servers, their disks, and the work that they do in the background.">
        <Button icon="plus" onClick={() => explainAdding(nodes.data?.totalCount ?? 0)}>
          Add a datanode
        </Button>
      </PageHead>
      <section aria-label="Datanodes">
        <h2 class="unseen">Datanodes</h2>
        <Loaded of={nodes}>
          {({ datanodes }) => (
            <div class="columns three">
              {sorted(datanodes).map((node) => (
                <Datanode key={node.uuid} node={node} />
              ))}
            </div>
          )}
        </Loaded>
      </section>
      <Card title="Long tasks">
        <FromLeader service="SCM" live={live}>
          {({ rates }) => (
            <Table
              columns={TASKS}
              rows={rates.tasks}
              rowKey={(it) => it.name}
              empty="Nothing is being drained, copied, converted, balanced or deleted."
            />
          )}
        </FromLeader>
      </Card>
      <Card title="Metadata servers">
        <Loaded of={live}>
          {({ members }) => <Table compact columns={MEMBERS} rows={members} rowKey={(it) => `${it.service} ${it.address}`} />}
        </Loaded>
      </Card>
      <Backups />
      <Containers />
      <Card title="Pipelines">
        <Loaded of={pipelines}>
          {(all) => <Table columns={PIPELINES} rows={all.pipelines} rowKey={(it) => it.pipelineId} empty="No pipelines." />}
        </Loaded>
      </Card>
      <Certificates />
    </>
  );
}
