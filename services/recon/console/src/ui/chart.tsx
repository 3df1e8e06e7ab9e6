import { useLayoutEffect, useRef, useState } from 'preact/hooks';
import uPlot from 'uplot';
import { type Format, clock, moment } from '../format.ts';
import type { Reply } from '../types.ts';

type Point = Reply<'history'>[number];
type Figure = { field: keyof Point; label: string; tone?: string };
/** `extra` is a figure that is not drawn. */
export type ChartSpec = { title: string; series: Required<Figure>[]; extra?: Figure; format: Format; isBytes?: boolean };

const HEIGHT = 150;
const FONT = '11px Inter, system-ui, sans-serif';
const NO_POINT = -1;
const DAY_SECONDS = 86_400;
const BINARY_STEPS = Array.from({ length: 60 }, (_, power) => 2 ** power);

/** Returns a ref for an element, and the element's width. */
export function useWidth() {
  const [element, [width, setWidth]] = [useRef<HTMLDivElement>(null), useState(0)];
  useLayoutEffect(() => {
    const observer = new ResizeObserver(([entry]) => setWidth(Math.floor(entry.contentRect.width)));
    observer.observe(element.current!);
    return () => observer.disconnect();
  }, []);
  return [element, width] as const;
}

/** A function, so that the next drawing follows a switch to dark mode. */
const colour =
  (name: string, alpha = '') =>
  () =>
    getComputedStyle(document.documentElement).getPropertyValue(`--${name}`).trim() + alpha;

function timeLabels(_plot: uPlot, ticks: number[], _axis: number, _space: number, step: number) {
  const day = (ms: number) => new Date(ms).toLocaleDateString([], { month: 'short', day: 'numeric' });
  const time = (ms: number) => new Date(ms).toLocaleTimeString([], { hourCycle: 'h23', timeStyle: step < 60 ? 'medium' : 'short' });
  return ticks.map((seconds) => (step < DAY_SECONDS ? time : day)(seconds * 1000));
}

function options({ series, format, isBytes }: ChartSpec, onHover: (index: number) => void): uPlot.Options {
  const axis = { stroke: colour('muted'), font: FONT, ticks: { show: false } };
  const line = ({ tone }: Required<Figure>) => ({
    stroke: colour(tone),
    fill: colour(tone, '1f'),
    width: 1.75,
    points: { size: 4, fill: colour(tone) },
  });
  return {
    width: 0,
    height: HEIGHT,
    padding: [8, 14, 0, 0],
    legend: { show: false },
    cursor: { y: false, drag: { x: false } },
    scales: { y: { range: (_plot, _least, most) => [0, Math.max((most ?? 0) * 1.15, isBytes ? 1024 : 0.2)] } },
    axes: [
      { ...axis, size: 26, gap: 8, space: 80, grid: { show: false }, values: timeLabels },
      {
        ...axis,
        size: 72,
        space: 28,
        grid: { stroke: colour('line'), width: 1 },
        values: (_plot, ticks) => ticks.map(format),
        ...(isBytes && { incrs: BINARY_STEPS }),
      },
    ],
    series: [{}, ...series.map(line)],
    hooks: { setCursor: [(plot) => onHover(plot.cursor.idx ?? NO_POINT)] },
  };
}

export function Chart(props: ChartSpec & { points: Point[] }) {
  const { title, points, series, extra, format } = props;
  const [[box, width], plot, [hovered, setHovered]] = [useWidth(), useRef<uPlot>(null), useState(NO_POINT)];
  useLayoutEffect(() => {
    plot.current = new uPlot(options(props, setHovered), [[], ...series.map(() => [])], box.current!);
    return () => plot.current?.destroy();
  }, []);
  useLayoutEffect(() => {
    plot.current?.setSize({ width, height: HEIGHT });
    plot.current?.setData([points.map((it) => it.atMs / 1000), ...series.map(({ field }) => points.map((it) => it[field]))]);
  }, [points, width]);
  const shown = points[hovered] ?? points.at(-1);
  const when = points[hovered] && (Date.now() - shown.atMs < DAY_SECONDS * 1000 ? clock : moment)(shown.atMs);
  const figure = ({ field, label, tone }: Figure) => (
    <div>
      <dt>
        {tone && <i class={`swatch ${tone}`} />}
        {label}
      </dt>
      <dd>{format(shown?.[field])}</dd>
    </div>
  );
  const peak = Math.max(0, ...series.flatMap(({ field }) => points.map((it) => it[field] ?? 0)));
  return (
    <div class="card chart">
      <div class="card-head">
        <h3>{title}</h3>
        <span class="muted">{when}</span>
      </div>
      <dl class="figures">
        {series.map(figure)}
        {extra && figure(extra)}
      </dl>
      <div ref={box} class="plot" role="img" aria-label={`${title} over time. The peak is ${format(peak)}.`} />
      {points.length < 2 && <p class="empty">Recon has too few samples yet.</p>}
    </div>
  );
}
