// Values as text. An absent value is a dash.

export type Format = (value: number | null | undefined) => string;

const UNITS = ['B', 'KiB', 'MiB', 'GiB', 'TiB', 'PiB', 'EiB'];
const orDash =
  (format: (value: number) => string): Format =>
  (value) =>
    value == null ? '–' : format(value);
const digits = (value: number, most: number) => value.toLocaleString('en', { maximumFractionDigits: most });

export const number = orDash((value) => digits(value, value < 10 ? 1 : 0));
export const counted = (count: number, noun: string) => `${number(count)} ${noun}${count === 1 ? '' : 's'}`;

export const size = orDash((bytes) => {
  const unit = Math.min(Math.floor(Math.log2(Math.max(bytes, 1)) / 10), UNITS.length - 1);
  return `${digits(bytes / 1024 ** unit, unit ? 1 : 0)}\u00a0${UNITS[unit]}`;
});

export const throughput = orDash((bytes) => `${size(bytes)}/s`);

export const latency = orDash((ms) => (ms < 1000 ? `${digits(ms, ms < 1 ? 2 : 1)}\u00a0ms` : `${digits(ms / 1000, 1)}\u00a0s`));

export const duration = orDash((ms) => {
  const seconds = Math.max(0, Math.round(ms / 1000));
  if (seconds < 120) return `${seconds}\u00a0s`;
  if (seconds < 7200) return `${Math.floor(seconds / 60)}\u00a0min`;
  return seconds < 172_800 ? `${Math.floor(seconds / 3600)}\u00a0h` : `${Math.floor(seconds / 86_400)}\u00a0days`;
});

export const moment = (ms?: number | null) => (ms ? new Date(ms).toLocaleString([], { dateStyle: 'medium', timeStyle: 'short' }) : '–');
export const clock = (ms: number) => new Date(ms).toLocaleTimeString([], { hourCycle: 'h23' });

export const capitalized = (text: string) => text.charAt(0).toUpperCase() + text.slice(1);
export const sentence = (text: string) => capitalized(text) + (/[.?!]$/.test(text) ? '' : '.');

/** `IN_SERVICE` becomes `In service`. */
export const words = (constant: string) => capitalized(constant.toLowerCase().replaceAll('_', ' '));

/** Quotes a word for a shell. */
export const quoted = (word: string) => (/^[\w@%+=:,./-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`);

/** A template tag that quotes each value. */
export const shell = (parts: TemplateStringsArray, ...values: unknown[]) =>
  parts.reduce((line, part, at) => line + quoted(String(values[at - 1])) + part);

/** Escapes the characters that `ozone fs` would take for a pattern. */
export const literal = (path: string) => path.replace(/[\\*?[{}]/g, '\\$&');

/** `{ objectLock: true, days: 3, mode: '' }` becomes ` --object-lock --days 3`. */
export function flags(options: Record<string, string | number | boolean | null | undefined>) {
  const given = Object.entries(options).filter(([, value]) => value || value === 0);
  return given
    .map(([name, value]) => ` --${name.replace(/[A-Z]/g, '-$&').toLowerCase()}${value === true ? '' : shell` ${value}`}`)
    .join('');
}

/** Units are powers of 1024, as in the commands. */
export function parseSize(text: string) {
  const [, amount, prefix] = text.trim().match(/^(\d+(?:\.\d+)?)\s*(?:([kmgtp])i?)?b?$/i) ?? [];
  if (!amount) throw new Error(`"${text}" is not a size: write one such as 500 MiB or 2 TiB`);
  return Math.round(Number(amount) * 1024 ** (prefix ? 'kmgtp'.indexOf(prefix.toLowerCase()) + 1 : 0));
}

/** The inverse of `parseSize`, without rounding. */
export function exactSize(bytes: number) {
  const unit = UNITS.findLastIndex((_, at) => at < 6 && bytes % 1024 ** at === 0);
  return `${bytes / 1024 ** unit} ${UNITS[unit]}`;
}
