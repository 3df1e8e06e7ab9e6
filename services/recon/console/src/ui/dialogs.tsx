// Modal dialogs, and the forms behind all changes.

import type { ComponentChildren, TargetedEvent } from 'preact';
import { useId, useLayoutEffect, useRef, useState } from 'preact/hooks';
import { session, signIn } from '../api.ts';
import { createStore } from '../store.ts';
import { Issuers } from './issuers.tsx';
import { notify } from './notices.tsx';
import { Button, Command, Failure, IconButton, type Option, type Parent } from './parts.tsx';

export type Values = Record<string, string>;
type Edit = TargetedEvent<HTMLInputElement | HTMLTextAreaElement | HTMLSelectElement>;
export type FieldProps = {
  name: string;
  label: string;
  value?: string;
  hint?: string;
  optional?: boolean;
  rows?: number;
  options?: Option[];
  /** Shares its line with another field. */
  half?: boolean;
  /** While this is false, the field is hidden and its value is empty. */
  when?: (values: Values) => unknown;
  /** The value of a checkbox is `on` or empty. */
  type?: 'number' | 'password' | 'checkbox';
  min?: number;
  autocomplete?: string;
};
type FormProps = {
  text?: ComponentChildren;
  fields?: FieldProps[];
  command?: (values: Values) => string;
  confirm?: string;
  danger?: boolean;
  run?: (values: Values, closed: AbortSignal) => Promise<string | void>;
};
export type Dialog = FormProps & { title: string; wide?: boolean };

/** The open form, or `null`. */
const current = createStore<(Dialog & { id: number }) | null>(null);
let opened = 0;

export function Modal({ title, wide, onClose, children }: Parent & { title: string; wide?: boolean; onClose: () => void }) {
  const [dialog, id] = [useRef<HTMLDialogElement>(null), useId()];
  useLayoutEffect(() => {
    const [element, opener] = [dialog.current!, document.activeElement as HTMLElement | null];
    element.showModal();
    element.querySelector<HTMLElement>('input, select, textarea, [type=submit]')?.focus();
    return () => {
      element.close();
      opener?.focus();
    };
  }, []);
  const cancel = (event: Event) => {
    event.preventDefault();
    onClose();
  };
  return (
    <dialog ref={dialog} class={wide ? 'wide' : ''} aria-labelledby={id} onCancel={cancel}>
      <div class="dialog-head">
        <h2 id={id}>{title}</h2>
        <IconButton icon="close" label="Close" onClick={onClose} />
      </div>
      {children}
    </dialog>
  );
}

function Field({ label, hint, optional, rows, options, half, when: _, ...input }: FieldProps & { onInput: (event: Edit) => void }) {
  const id = useId();
  // Preact's types of `input` do not accept a variable `type`.
  const Tag = (rows ? 'textarea' : 'input') as 'textarea';
  const plain = { autocomplete: 'off', autocapitalize: 'off', spellcheck: false } as const;
  const [{ name, value, onInput }, isCheckbox] = [input, input.type === 'checkbox'];
  const common = { id, name, onInput, 'aria-describedby': hint && `${id}-hint` };
  return (
    <div class={`field ${half ? 'half' : ''} ${isCheckbox ? 'check' : ''}`}>
      {isCheckbox && <input type="checkbox" checked={Boolean(value)} {...common} />}
      <label for={id}>{label}</label>
      {options && (
        <select value={value} {...common}>
          {options.map(([own, text]) => (
            <option value={own}>{text}</option>
          ))}
        </select>
      )}
      {!options && !isCheckbox && <Tag rows={rows} required={!optional} {...common} {...plain} {...input} />}
      {hint && (
        <small id={`${id}-hint`} class="muted">
          {hint}
        </small>
      )}
    </div>
  );
}

/**
 * `run(values, closed)` makes the change and may return a confirmation. If it fails, the form stays and shows the error.
 * `closed` is aborted when the user cancels or leaves the form. A change of several steps must then stop.
 * `command(values)` is the same change for a shell. A form without `run` only informs.
 */
export function Form({ text, fields = [], command, confirm, danger, run, onClose }: FormProps & { onClose?: () => void }) {
  const [entered, setEntered] = useState(Object.fromEntries(fields.map(({ name, value = '' }) => [name, value])));
  const shown = fields.filter(({ when }) => !when || when(entered));
  const values = Object.fromEntries(fields.map((field) => [field.name, shown.includes(field) ? entered[field.name] : '']));
  const [{ isBusy, error }, setState] = useState<{ isBusy?: boolean; error?: Error }>({});
  const [closing] = useState(() => new AbortController());
  useLayoutEffect(() => () => closing.abort(), []);
  const submit = async (event: Event) => {
    event.preventDefault();
    if (isBusy) return;
    setState({ isBusy: true });
    try {
      const confirmation = await run?.(values, closing.signal);
      if (confirmation) notify(confirmation);
      onClose?.();
    } catch (failure) {
      setState({ error: failure as Error });
    }
  };
  const edit = ({ currentTarget: target }: Edit) => {
    const value = target.matches('[type=checkbox]:not(:checked)') ? '' : target.value;
    setEntered((old) => ({ ...old, [target.name]: value }));
  };
  return (
    <form onSubmit={submit}>
      {typeof text === 'string' ? <p>{text}</p> : text}
      {shown.map((field) => (
        <Field key={field.name} {...field} value={values[field.name]} onInput={edit} />
      ))}
      {command && (
        <div class="field">
          <small class="muted">In a terminal</small>
          <Command text={command(values)} />
        </div>
      )}
      {error && <Failure error={error} />}
      <div class="buttons">
        {run && onClose && <Button onClick={onClose}>Cancel</Button>}
        <Button type="submit" kind={danger ? 'danger' : 'primary'} aria-disabled={isBusy}>
          {isBusy ? 'Working…' : (confirm ?? 'Done')}
        </Button>
      </div>
    </form>
  );
}

export const SIGN_IN = {
  title: 'Sign in',
  text: (
    <>
      <Issuers />
      <p>
        Use an access key for the console. <code>ozone s3 createkey --console</code> creates one.
      </p>
    </>
  ),
  fields: [
    { name: 'accessKey', label: 'Access key', autocomplete: 'username' },
    { name: 'secret', label: 'Secret', type: 'password', autocomplete: 'current-password' },
  ],
  confirm: 'Sign in',
  run: ({ accessKey, secret }) => signIn({ accessKey: accessKey.trim(), secret: secret.trim() }),
} satisfies Dialog;

/** Opens a dialog. It replaces the open one. */
export const show = (form: Dialog) => current.set({ ...form, id: ++opened });

/** Calls `proceed` at once, or after the visitor has signed in. */
export function whenSignedIn(proceed: () => void) {
  if (session.get()?.user) proceed();
  else show({ ...SIGN_IN, title: 'Sign in to make changes', run: (key) => SIGN_IN.run(key).then(() => void proceed()) });
}

/** Like `show`, for a change. */
export const ask = (form: Dialog) => whenSignedIn(() => show(form));

export function Dialogs() {
  const form = current.use();
  // The form's `run` may have opened the next dialog.
  const close = () => current.get() === form && current.set(null);
  return (
    form && (
      <Modal key={form.id} title={form.title} wide={form.wide} onClose={close}>
        <Form {...form} onClose={close} />
      </Modal>
    )
  );
}
