import { useLayoutEffect, useRef, useState } from 'preact/hooks';
import uPlot from 'uplot';
import { clock, moment } from '../format.js';

const HEIGHT = 150;
const FONT = '11px Inter, system-ui, sans-serif';
const DAY_SECONDS = 86_400;
const BINARY_STEPS = Array.from({ length: 60 }, (_, power) => 2 ** power);

/** Returns a ref for an element, and the element's width. */
export function useWidth() {
  const [element, [width, setWidth]] = [useRef(null), useState(0)];
  useLayoutEffect(() => {
    const observer = new ResizeObserver(([entry]) => setWidth(Math.floor(entry.contentRect.width)));
    observer.observe(element.current);
    return () => observer.disconnect();
  }, []);
  return [element, width];
}

/** A function, so that the next drawing follows a switch to dark mode. */
const colour = (name, alpha = '') => () => getComputedStyle(document.documentElement).getPropertyValue(`--${name}`).trim() + alpha;

function timeLabels(_plot, ticks, _axis, _space, step) {
  const day = (ms) => new Date(ms).toLocaleDateString([], { month: 'short', day: 'numeric' });
  const time = (ms) => new Date(ms).toLocaleTimeString([], { hourCycle: 'h23', timeStyle: step < 60 ? 'medium' : 'short' });
  return ticks.map((seconds) => (step < DAY_SECONDS ? time : day)(seconds * 1000));
}

function options({ series, format, isBytes }, onHover) {
  const axis = { stroke: colour('muted'), font: FONT, ticks: { show: false } };
  const line = ({ tone }) => ({ stroke: colour(tone), fill: colour(tone, '1f'), width: 1.75, points: { size: 4, fill: colour(tone) } });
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
    hooks: { setCursor: [(plot) => onHover(plot.cursor.idx)] },
  };
}

/** `series`: each has the `field` of a point, a `label` and a `tone`. `extra` is one more that is not drawn. */
export function Chart(props) {
  const { title, points, series, extra, format } = props;
  const [[box, width], plot, [hovered, setHovered]] = [useWidth(), useRef(null), useState(null)];
  useLayoutEffect(() => {
    plot.current = new uPlot(options(props, setHovered), [[], ...series.map(() => [])], box.current);
    return () => plot.current.destroy();
  }, []);
  useLayoutEffect(() => {
    plot.current.setSize({ width, height: HEIGHT });
    plot.current.setData([points.map((it) => it.atMs / 1000), ...series.map(({ field }) => points.map((it) => it[field]))]);
  }, [points, width]);
  const shown = points[hovered] ?? points.at(-1);
  const when = points[hovered] && (Date.now() - shown.atMs < DAY_SECONDS * 1000 ? clock : moment)(shown.atMs);
  const figure = ({ field, label, tone }) => <div><dt>{tone && <i class={`swatch ${tone}`} />}{label}</dt><dd>{format(shown?.[field])}</dd></div>;
  const peak = Math.max(0, ...series.flatMap(({ field }) => points.map((it) => it[field] ?? 0)));
  return (
    <div class="card chart">
      <div class="card-head"><h3>{title}</h3><span class="muted">{when}</span></div>
      <dl class="figures">
        {series.concat(extra ?? []).map(figure)}
      </dl>
      <div ref={box} class="plot" role="img" aria-label={`${title} over time. The peak is ${format(peak)}.`} />
      {points.length < 2 && <p class="empty">Recon has too few samples yet.</p>}
    </div>
  );
}
