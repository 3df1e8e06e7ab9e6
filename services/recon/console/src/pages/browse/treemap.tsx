import { type HierarchyRectangularNode, hierarchy, treemap } from 'd3-hierarchy';
import { size } from '../../format.ts';
import type { Schema } from '../../types.ts';
import { useWidth } from '../../ui/chart.tsx';
import type { Place } from './place.ts';

type Area = { name: string; size: number; isDirectory?: boolean; isRest?: boolean; children?: Area[] };

const HEIGHT = 230;
const TONES = ['blue', 'teal', 'violet', 'amber', 'rose'];
/** A smaller tile has no room for its text. The listing below has every entry. */
const LABELLED = { width: 64, height: 44 };

/** `tiles` are the largest entries, and `total` includes the others. */
export function Treemap({ place, tiles, total }: { place: Place; tiles: Schema<'Tile'>[]; total: number }) {
  const [box, width] = useWidth();
  const rest = total - tiles.reduce((sum, tile) => sum + tile.size, 0);
  const children = [...tiles.toSorted((a, b) => b.size - a.size), { name: 'All others', size: rest, isRest: true }].filter(
    (it) => it.size > 0,
  );
  const root = treemap<Area>().size([width, HEIGHT]).paddingInner(3).round(true)(
    hierarchy<Area>({ name: '', size: 0, children }).sum((it) => it.size),
  );
  const tile = ({ data, x0, x1, y0, y1 }: HierarchyRectangularNode<Area>, at: number) => {
    const style = { left: `${x0}px`, top: `${y0}px`, width: `${x1 - x0}px`, height: `${y1 - y0}px` };
    const isLabelled = x1 - x0 >= LABELLED.width && y1 - y0 >= LABELLED.height;
    const [text, title] = [
      isLabelled && (
        <span>
          <strong>{data.name}</strong> {size(data.size)}
        </span>
      ),
      `${data.name} ${size(data.size)}`,
    ];
    if (data.isRest)
      return (
        <div class="tile grey" style={style} title={title}>
          {text}
        </div>
      );
    const kind = `tile ${TONES[at % TONES.length]}`;
    return (
      <a key={data.name} class={kind} style={style} href={place.linkTo(data)} title={title} tabindex={isLabelled ? 0 : -1}>
        {text}
      </a>
    );
  };
  return (
    <div ref={box} class="treemap" style={{ height: `${HEIGHT}px` }}>
      {width > 0 && root.children?.map(tile)}
    </div>
  );
}
