// The lifecycle rules of a bucket.

import { act } from '../../../api.ts';
import { counted, flags, moment, shell, size } from '../../../format.ts';
import type { Schema } from '../../../types.ts';
import { type Values, ask } from '../../../ui/dialogs.tsx';
import { Badge, Button, Card, type Column, IconButton, Table } from '../../../ui/parts.tsx';
import { type Bucket, countField } from './actions.tsx';

type Rule = Schema<'LifecycleRule'>;
type Options = Schema<'LifecycleOptions'>;

const hasTransition = (values: Values) => Boolean(values.transition || values.transitionNoncurrent);

function optionsOf(values: Values, old?: Options): Options {
  const count = (name: keyof Options) => (values[name] ? Number(values[name]) : null);
  return {
    id: old?.id ?? values.rule,
    prefix: values.prefix || null,
    expire: count('expire'),
    transition: count('transition'),
    expireNoncurrent: count('expireNoncurrent'),
    keepNoncurrent: count('keepNoncurrent'),
    transitionNoncurrent: count('transitionNoncurrent'),
    keepRedundancy: hasTransition(values) && Boolean(values.keepRedundancy),
    abortUploads: count('abortUploads'),
    expireMarkers: Boolean(values.expireMarkers),
  };
}

function editRule(path: string, { lifecycle, isObjectStore }: Bucket, old?: Options) {
  const when = () => isObjectStore;
  ask({
    title: old ? `Change the rule ${old.id}` : 'Add a lifecycle rule',
    text: 'The rule also applies to the existing files. Ages are in days. A conversion erasure-codes the data, and moves it off SSDs.',
    fields: [
      { name: 'rule', label: 'Name', half: true, when: () => !old },
      { name: 'prefix', label: 'Prefix', value: old?.prefix ?? '', optional: true, half: !old, hint: 'Leave empty for all files.' },
      countField('expire', 'Delete files after', old?.expire),
      countField('transition', 'Convert files after', old?.transition),
      { ...countField('expireNoncurrent', 'Delete old versions after', old?.expireNoncurrent), when },
      { ...countField('transitionNoncurrent', 'Convert old versions after', old?.transitionNoncurrent), when },
      { ...countField('keepNoncurrent', 'Old versions to keep', old?.keepNoncurrent), when },
      countField('abortUploads', 'Abort uploads after', old?.abortUploads),
      {
        name: 'keepRedundancy',
        label: 'Keep the redundancy: only move from SSD to DISK',
        type: 'checkbox',
        value: old?.keepRedundancy ? 'on' : '',
        when: hasTransition,
      },
      {
        name: 'expireMarkers',
        label: 'Remove delete markers without versions',
        type: 'checkbox',
        value: old?.expireMarkers ? 'on' : '',
        when,
      },
    ],
    command: (values) => shell`ozone sh bucket lifecycle set ${path}` + flags(optionsOf(values, old)),
    confirm: 'Save',
    run: async (values) => {
      const rule = optionsOf(values, old);
      if (!old && lifecycle?.some((it) => it.options.id === rule.id)) throw new Error(`the rule ${rule.id} exists: choose another name`);
      await act({ action: 'setLifecycleRule', path, rule });
      return `Saved the rule ${rule.id}.`;
    },
  });
}

const deleteRule = (path: string, id: string) =>
  ask({
    title: `Delete the rule ${id}`,
    command: () => shell`ozone sh bucket lifecycle delete ${path} --id ${id}`,
    confirm: 'Delete',
    danger: true,
    run: () => act({ action: 'deleteLifecycleRule', path, id }).then(() => `Deleted the rule ${id}.`),
  });

/** The form would drop the parts that only S3 sets, and the rule would then delete more. */
const fitsForm = ({ options: _, enabled, tags, ...rest }: Rule) => enabled && !tags.length && Object.values(rest).every((it) => it == null);

const scope = ({ options: { prefix }, tags, largerThan, smallerThan }: Rule) =>
  [
    prefix && `${prefix}…`,
    ...tags.map((tag) => `tag ${tag}`),
    largerThan != null && `over ${size(largerThan)}`,
    smallerThan != null && `under ${size(smallerThan)}`,
  ]
    .filter(Boolean)
    .join(', ') || 'All';

function effects({ options, expireAt, transitionAt, keepUnconverted }: Rule) {
  const after = (effect: string, days?: number | null, spared?: number | null) =>
    days != null && `${effect} after ${counted(days, 'day')}${spared ? `, except the newest ${spared}` : ''}`;
  const converts = (subject: string) => (options.keepRedundancy ? `Moves ${subject} from SSD to DISK` : `Erasure-codes ${subject}`);
  return [
    after(converts('files'), options.transition),
    transitionAt != null && `${converts('files')} from ${moment(transitionAt)}`,
    after('Deletes files', options.expire),
    expireAt != null && `Deletes files from ${moment(expireAt)}`,
    after(converts('old versions'), options.transitionNoncurrent, keepUnconverted),
    after('Deletes old versions', options.expireNoncurrent, options.keepNoncurrent),
    options.expireMarkers && 'Removes delete markers without versions',
    after('Aborts uploads', options.abortUploads),
  ].filter(Boolean);
}

export function Lifecycle({ path, bucket, mayChange }: { mayChange: boolean; path: string; bucket: Bucket }) {
  const columns: Column<Rule>[] = [
    [
      'Rule',
      ({ options, enabled }) => (
        <span>
          <strong>{options.id}</strong> {!enabled && <Badge>Disabled</Badge>}
        </span>
      ),
    ],
    ['Files', scope],
    [
      'Effect',
      (rule) => (
        <div>
          {effects(rule).map((text) => (
            <p>{text}</p>
          ))}
        </div>
      ),
    ],
    [
      'Actions',
      (rule) =>
        mayChange && (
          <div class="buttons">
            {fitsForm(rule) && (
              <IconButton icon="rename" label={`Change the rule ${rule.options.id}`} onClick={() => editRule(path, bucket, rule.options)} />
            )}
            <IconButton icon="trash" label={`Delete the rule ${rule.options.id}`} onClick={() => deleteRule(path, rule.options.id)} />
          </div>
        ),
      'actions',
    ],
  ];
  // A changed rule becomes the last. In that order, another rule's button would move under the pointer.
  const rows = (bucket.lifecycle ?? []).toSorted((a, b) => a.options.id.localeCompare(b.options.id));
  return (
    <Card
      title="Lifecycle"
      tools={
        mayChange && (
          <Button kind="small" icon="plus" onClick={() => editRule(path, bucket)}>
            Add a rule
          </Button>
        )
      }
    >
      <Table
        columns={columns}
        rows={rows}
        rowKey={(rule) => rule.options.id}
        empty={bucket.lifecycle ? 'No rule deletes or converts files by their age.' : 'You may not see the rules.'}
      />
    </Card>
  );
}
