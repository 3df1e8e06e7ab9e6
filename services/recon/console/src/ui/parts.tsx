// The building blocks of all pages.

import type { ComponentChildren } from 'preact';
import { useId, useRef } from 'preact/hooks';
import type { Poll } from '../api.ts';
import { sentence } from '../format.ts';
import type { Absent, Reply, Schema } from '../types.ts';
import { Icon, type IconName } from './icons.tsx';
import { notify } from './notices.tsx';

export type Parent = { children?: ComponentChildren };
type Section = Parent & { title: string; note?: string };
type Render<Data> = (data: Data) => ComponentChildren;

export function PageHead({ title, note, children }: Section) {
  return (
    <div class="page-head">
      <div>
        <h1>{title}</h1>
        {note && <p class="muted">{note}</p>}
      </div>
      <div class="buttons">{children}</div>
    </div>
  );
}

export function Card({ title, note, tools, children }: Section & { tools?: ComponentChildren }) {
  const id = useId();
  return (
    <section class="card" aria-labelledby={id}>
      <div class="card-head">
        <h2 id={id}>{title}</h2>
        {note && <span class="muted">{note}</span>}
        {tools && <div class="buttons">{tools}</div>}
      </div>
      {children}
    </section>
  );
}

type ButtonProps = Parent & { icon?: IconName; kind?: '' | 'primary' | 'danger' | 'small'; type?: 'submit'; onClick?: () => void };

export function Button({ icon, kind = '', children, ...rest }: ButtonProps) {
  return (
    <button type="button" class={`button ${kind}`} {...rest}>
      {icon && <Icon name={icon} />}
      {children}
    </button>
  );
}

type IconButtonProps = { icon: IconName; label: string; href?: string; download?: string; onClick?: () => void };

export function IconButton({ icon, label, ...rest }: IconButtonProps) {
  const Tag = rest.href ? 'a' : 'button';
  return (
    <Tag type={rest.href ? undefined : 'button'} class="icon-button" aria-label={label} title={label} {...rest}>
      <Icon name={icon} />
    </Tag>
  );
}

/** `tone`: `healthy`, `notice`, `warning` or `critical`. */
export const Badge = ({ tone = '', children }: Parent & { tone?: string }) => <span class={`badge ${tone}`}>{children}</span>;

export const Empty = ({ children }: Parent) => <p class="empty">{children}</p>;

/** Shows the parts of a server's message between backticks as code. */
export const Prose = ({ text }: { text: string }) => text.split('`').map((part, at) => (at % 2 ? <code>{part}</code> : part));

export const Failure = ({ error }: { error: Error }) => (
  <p class="failure" role="alert">
    <Prose text={sentence(error.message)} />
  </p>
);

/** Renders `children(data)` once the poll `of` has data. A banner above the page reports an unreachable Recon. */
export function Loaded<Data>({ of: { data, error }, children }: { of: Poll<Data>; children: Render<Data> }) {
  return (
    <>
      {error && error.status > 0 && <Failure error={error} />}
      {data ? children(data) : !error?.status && <Empty>{error ? 'Waiting for Recon…' : 'Loading…'}</Empty>}
    </>
  );
}

type FromLeaderProps = { service: Schema<'Service'>; live: Poll<Reply<'live'>>; children: Render<Reply<'live'>> };

/** Like `Loaded`, for the parts of `/live` that only the leader of `service` knows. */
export function FromLeader({ service, live, children }: FromLeaderProps) {
  const hasLeader = ({ members }: Reply<'live'>) => members.some((member) => member.service === service && member.role === 'LEADER');
  return <Loaded of={live}>{(data) => (hasLeader(data) ? children(data) : <Empty>Unknown while no {service} leads.</Empty>)}</Loaded>;
}

/** A text to copy, such as a command. */
export function Command({ text, label = 'Copy the command' }: { text: string; label?: string }) {
  const code = useRef<HTMLElement>(null);
  const copy = async () => {
    try {
      await navigator.clipboard.writeText(text);
      notify('Copied.');
    } catch {
      // Browsers offer the clipboard only over HTTPS and on loopback.
      getSelection()?.selectAllChildren(code.current!);
    }
  };
  return (
    <div class="command">
      <code ref={code}>{text}</code>
      <IconButton icon="copy" label={label} onClick={copy} />
    </div>
  );
}

export const TitledCommand = ({ title, text }: { title: string; text: string }) => (
  <div class="field">
    <small class="muted">{title}</small>
    <Command text={text} label={`Copy: ${title}`} />
  </div>
);

/** A bar that repeats a figure next to it. With `warns`, it changes colour when nearly full. */
export function Meter({ value, most, warns }: { value: number; most: number; warns?: boolean }) {
  const share = most > 0 ? Math.min(value / most, 1) : 0;
  const tone = warns && share >= 0.95 ? 'critical' : '';
  return (
    <span class={`meter ${tone}`} aria-hidden="true">
      <span style={{ width: `${share * 100}%` }} />
    </span>
  );
}

export function Figures({ items }: { items: [label: string, value: string][] }) {
  return (
    <dl class="figures">
      {items.map(([label, value]) => (
        <div>
          <dt>{label}</dt>
          <dd>{value}</dd>
        </div>
      ))}
    </dl>
  );
}

/**
 * The classes in `kind`: `number` aligns right, `actions` and `mark` hide the title, and
 * `minor` hides the column of a `compact` table on a phone. Other tables become a list of blocks there.
 */
export type Column<Row> = [title: string, cell: Render<Row>, kind?: string];
/** `rowKey` identifies a row across updates, so that the focus and a selection of text move with it. */
type TableProps<Row> = { columns: Column<Row>[]; rows: Row[]; rowKey: (row: Row) => string | number; empty?: string; compact?: boolean };

export function Table<Row>({ columns, rows, rowKey, empty, compact }: TableProps<Row>) {
  if (!rows.length) return <Empty>{empty}</Empty>;
  const head = ([title, , kind]: Column<Row>) => (
    <th scope="col" class={kind}>
      <span class={kind === 'actions' || kind === 'mark' ? 'unseen' : ''}>{title}</span>
    </th>
  );
  const cells = (row: Row) =>
    columns.map(([title, cell, kind]) => (
      <td class={kind} data-title={title}>
        {cell(row)}
      </td>
    ));
  return (
    <table class={compact ? 'compact' : 'stacks'}>
      <thead>
        <tr>{columns.map(head)}</tr>
      </thead>
      <tbody>
        {rows.map((row) => (
          <tr key={rowKey(row)}>{cells(row)}</tr>
        ))}
      </tbody>
    </table>
  );
}

export type Option = [value: string, label: string];
type ChoiceProps = { label: string; options: Option[]; value: string; onChange: (value: string) => void };

export function Choice({ label, options, value, onChange }: ChoiceProps) {
  const option = ([own, text]: Option) => (
    <button type="button" aria-pressed={own === value} onClick={() => onChange(own)}>
      {text}
    </button>
  );
  return (
    <div class="choice" role="group" aria-label={label}>
      {options.map(option)}
    </div>
  );
}

/** `starts` has the cursor of each page after the first, up to the current one. */
export function Pager<Cursor>({
  starts,
  next,
  onChange,
}: {
  starts: Cursor[];
  next: NoInfer<Cursor> | Absent;
  onChange: (starts: Cursor[]) => void;
}) {
  return (
    <div class="buttons pages">
      {starts.length > 0 && (
        <Button kind="small" onClick={() => onChange(starts.slice(0, -1))}>
          Previous page
        </Button>
      )}
      {next && (
        <Button kind="small" onClick={() => onChange([...starts, next])}>
          Next page
        </Button>
      )}
    </div>
  );
}
