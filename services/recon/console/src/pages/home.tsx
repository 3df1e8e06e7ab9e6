// The state in one sentence, the findings of `ozone doctor`, the use of space, and the history.

import { useState } from 'preact/hooks';
import { type Poll, act, usePoll } from '../api.ts';
import { capitalized, counted, latency, shell, size, throughput } from '../format.ts';
import type { Reply, Schema } from '../types.ts';
import { Chart, type ChartSpec } from '../ui/chart.tsx';
import { ask } from '../ui/dialogs.tsx';
import { Icon } from '../ui/icons.tsx';
import { Badge, Button, Card, Choice, type Column, Command, Failure, Loaded, type Option, Prose, Table } from '../ui/parts.tsx';

type Share = [field: keyof Schema<'UsedSpace'>, label: string, tone: string];

const SPANS: Option[] = [
  ['', '30 minutes'],
  ['week', '7 days'],
];
const CHARTS: ChartSpec[] = [
  {
    title: 'Capacity',
    format: size,
    isBytes: true,
    series: [{ field: 'usedBytes', label: 'Stored, with copies', tone: 'blue' }],
    extra: { field: 'usableBytes', label: 'Free for files' },
  },
  {
    title: 'Throughput',
    format: throughput,
    isBytes: true,
    series: [
      { field: 'readBytesPerSecond', label: 'Read', tone: 'teal' },
      { field: 'writtenBytesPerSecond', label: 'Written', tone: 'violet' },
    ],
  },
  {
    title: 'Latency at the OM',
    format: latency,
    series: [
      { field: 'meanLatencyMs', label: 'Mean', tone: 'amber' },
      { field: 'p99LatencyMs', label: '99th percentile', tone: 'rose' },
    ],
  },
];
const SHARES: Share[] = [
  ['files', 'Files and copies', 'blue'],
  ['snapshots', 'Snapshots', 'violet'],
  ['garbage', 'Garbage', 'grey'],
  ['pendingDeletion', 'Pending deletion', 'rose'],
  ['metadata', 'Metadata', 'teal'],
  ['logs', 'Logs', 'amber'],
];

function State({ findings: { data, error }, totals }: { findings: Poll<Reply<'findings'>>; totals?: Reply<'clusterState'> }) {
  const state = error || !data ? 'unknown' : data.state;
  const summary = error ? 'The state of the cluster is unknown.' : (data?.summary ?? 'Examining the cluster…');
  const isFine = state === 'healthy' || state === 'notice';
  return (
    <div class={`state ${isFine ? 'healthy' : state}`}>
      <span class="state-mark">
        <Icon name={isFine ? 'check' : data || error ? 'alert' : 'pulse'} />
      </span>
      <div>
        <h1 aria-live={isFine ? 'off' : 'polite'}>{summary}</h1>
        <p>{(!error && data?.survivesSummary) || '\u00a0'}</p>
        <p class="muted">
          {totals
            ? `${counted(totals.keys, 'file')} in ${counted(totals.buckets, 'bucket')} of ${counted(totals.volumes, 'volume')}`
            : '\u00a0'}
        </p>
      </div>
    </div>
  );
}

function MuteButton({ action, rule }: { action: 'mute' | 'unmute'; rule: string }) {
  const verb = capitalized(action);
  const confirm = () =>
    ask({
      title: `${verb} ${rule}`,
      text: 'This applies to all notices of the rule, and to all operators. Warnings and critical findings always appear.',
      command: () => shell`ozone doctor ${action} ${rule}`,
      confirm: verb,
      run: () => act({ action, rule }).then(() => `${verb}d ${rule}.`),
    });
  return (
    <div class="buttons">
      <Button kind="small" aria-label={`${verb} ${rule}`} onClick={confirm}>
        {verb}
      </Button>
    </div>
  );
}

function Muted({ muted, mutedRules }: Reply<'findings'>) {
  const columns: Column<string>[] = [
    ['Rule', (rule) => <strong>{rule}</strong>],
    [
      'Notices',
      (rule) =>
        muted
          .filter((it) => it.rule === rule)
          .map((it) => it.problem)
          .join(' ') || 'None now',
    ],
    ['Actions', (rule) => <MuteButton action="unmute" rule={rule} />, 'actions'],
  ];
  return (
    mutedRules.length > 0 && (
      <Card title="Muted notices">
        <Table columns={columns} rows={mutedRules} rowKey={(rule) => rule} />
      </Card>
    )
  );
}

function Finding({ rule, severity, problem, cause, effect, command, action }: Schema<'Finding'>) {
  const confirm = () =>
    action &&
    ask({
      title: action.label,
      text: `${problem} ${cause}`,
      command: () => command,
      confirm: action.label,
      danger: ['deleteSnapshot', 'decommission'].includes(action.request.action),
      run: () => act(action.request).then(() => `${action.label}: done.`),
    });
  return (
    <article class={`card finding ${severity}`}>
      <div class="card-head">
        <Badge tone={severity}>{capitalized(severity)}</Badge>
        <h2>{problem}</h2>
        {severity === 'notice' && <MuteButton action="mute" rule={rule} />}
      </div>
      <dl>
        <dt>Cause</dt>
        <dd>
          <Prose text={cause} />
        </dd>
        <dt>Effect</dt>
        <dd>
          <Prose text={effect} />
        </dd>
        <dt>Next step</dt>
        <dd class="remedy">
          <Command text={command} />
          {action && (
            <Button kind="primary" onClick={confirm}>
              {action.label}
            </Button>
          )}
        </dd>
      </dl>
    </article>
  );
}

function Space({ used, usedTotal, reserved, otherFiles, free, usable, capacity, content }: Schema<'ClusterSpace'>) {
  const share = ([field, , tone]: Share) => used[field] > 0 && <span class={tone} style={{ flexGrow: used[field] / usedTotal }} />;
  const figure = ([field, label, tone]: Share) => (
    <div>
      <dt>
        <i class={`swatch ${tone}`} />
        {label}
      </dt>
      <dd>{size(used[field])}</dd>
    </div>
  );
  return (
    <>
      <div class="shares" aria-hidden="true">
        {SHARES.map(share)}
      </div>
      <dl class="figures spread">{SHARES.map(figure)}</dl>
      <p class="muted footnote">
        {size(content.logical)} of content takes {size(usedTotal)} in all. The disks hold {size(capacity)}: {size(free)} is free,{' '}
        {size(reserved)} is reserved, and other programs use {size(otherFiles)}.
        {usable != null && ` With the default replication, ${size(usable)} of files still fit.`}
      </p>
    </>
  );
}

function History() {
  const [span, setSpan] = useState('');
  const history = usePoll('history', { span }, span ? 60_000 : 2000);
  return (
    <section aria-label="History">
      <div class="section-head">
        <h2>History</h2>
        <Choice label="Period" options={SPANS} value={span} onChange={setSpan} />
      </div>
      <Loaded of={history}>
        {(points) => (
          <div class="columns three">
            {CHARTS.map((chart) => (
              <Chart {...chart} points={points} />
            ))}
          </div>
        )}
      </Loaded>
    </section>
  );
}

export function Home() {
  const [findings, totals, space] = [usePoll('findings', {}, 1000), usePoll('clusterState'), usePoll('accounting', {}, 5000)];
  return (
    <>
      <State findings={findings} totals={totals.data} />
      {findings.error && findings.error.status > 0 && <Failure error={findings.error} />}
      {findings.data?.findings.map((finding, at) => (
        <Finding key={`${finding.rule} ${at}`} {...finding} />
      ))}
      <History />
      <Card title="Use of space">
        <Loaded of={space}>{(report) => 'used' in report && <Space {...report} />}</Loaded>
      </Card>
      {findings.data && <Muted {...findings.data} />}
    </>
  );
}
