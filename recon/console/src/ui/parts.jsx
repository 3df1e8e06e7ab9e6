// The building blocks of all pages.

import { useId, useRef } from 'preact/hooks';
import { sentence } from '../format.js';
import { Icon } from './icons.jsx';
import { notify } from './notices.jsx';

export function PageHead({ title, note, children }) {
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

export function Card({ title, note, tools, children }) {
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

/** `kind`: `primary`, `danger` or `small`. */
export function Button({ icon, kind = '', children, ...rest }) {
  return (
    <button type="button" class={`button ${kind}`} {...rest}>
      {icon && <Icon name={icon} />}
      {children}
    </button>
  );
}

export function IconButton({ icon, label, ...rest }) {
  const Tag = rest.href ? 'a' : 'button';
  return (
    <Tag type={rest.href ? undefined : 'button'} class="icon-button" aria-label={label} title={label} {...rest}>
      <Icon name={icon} />
    </Tag>
  );
}

/** `tone`: `healthy`, `notice`, `warning` or `critical`. */
export const Badge = ({ tone = '', children }) => <span class={`badge ${tone}`}>{children}</span>;

export const Empty = ({ children }) => <p class="empty">{children}</p>;

/** Shows the parts of a server's message between backticks as code. */
export const Prose = ({ text }) => text.split('`').map((part, at) => (at % 2 ? <code>{part}</code> : part));

export const Failure = ({ error }) => <p class="failure" role="alert"><Prose text={sentence(error.message)} /></p>;

/** Renders `children(data)` once the poll `of` has data. A banner above the page reports an unreachable Recon. */
export function Loaded({ of: { data, error }, children }) {
  return (
    <>
      {error?.status > 0 && <Failure error={error} />}
      {data ? children(data) : !error?.status && <Empty>{error ? 'Waiting for Recon…' : 'Loading…'}</Empty>}
    </>
  );
}

/** Like `Loaded`, for the parts of `/live` that only the leader of `service` knows. */
export function FromLeader({ service, live, children }) {
  const hasLeader = ({ members }) => members.some((member) => member.service === service && member.role === 'LEADER');
  return <Loaded of={live}>{(data) => (hasLeader(data) ? children(data) : <Empty>Unknown while no {service} leads.</Empty>)}</Loaded>;
}

/** A text to copy, such as a command. */
export function Command({ text, label = 'Copy the command' }) {
  const code = useRef(null);
  const copy = async () => {
    try {
      await navigator.clipboard.writeText(text);
      notify('Copied.');
    } catch {
      // Browsers offer the clipboard only over HTTPS and on loopback.
      getSelection().selectAllChildren(code.current);
    }
  };
  return (
    <div class="command">
      <code ref={code}>{text}</code>
      <IconButton icon="copy" label={label} onClick={copy} />
    </div>
  );
}

/** A bar that repeats a figure next to it. With `warns`, it changes colour when nearly full. */
export function Meter({ value, most, warns }) {
  const share = most > 0 ? Math.min(value / most, 1) : 0;
  const tone = warns && share >= 0.95 ? 'critical' : '';
  return <span class={`meter ${tone}`} aria-hidden="true"><span style={{ width: `${share * 100}%` }} /></span>;
}

/** `items`: pairs of a label and a value. */
export function Figures({ items }) {
  return <dl class="figures">{items.map(([label, value]) => <div><dt>{label}</dt><dd>{value}</dd></div>)}</dl>;
}

/**
 * `columns`: each is `[title, cell(row), class]`. The classes: `number` aligns right, `actions` hides the title, and
 * `minor` hides the column of a `compact` table on a phone. Other tables become a list of blocks there.
 */
export function Table({ columns, rows, rowKey, empty, compact }) {
  if (!rows.length) return <Empty>{empty}</Empty>;
  const head = ([title, , kind]) => <th scope="col" class={kind}><span class={kind === 'actions' ? 'unseen' : ''}>{title}</span></th>;
  const cells = (row) => columns.map(([title, cell, kind]) => <td class={kind} data-title={title}>{cell(row)}</td>);
  return (
    <table class={compact ? 'compact' : 'stacks'}>
      <thead><tr>{columns.map(head)}</tr></thead>
      <tbody>{rows.map((row, at) => <tr key={rowKey?.(row) ?? at}>{cells(row)}</tr>)}</tbody>
    </table>
  );
}

/** `options`: pairs of a value and its label. */
export function Choice({ label, options, value, onChange }) {
  const option = ([own, text]) => <button type="button" aria-pressed={own === value} onClick={() => onChange(own)}>{text}</button>;
  return <div class="choice" role="group" aria-label={label}>{options.map(option)}</div>;
}
