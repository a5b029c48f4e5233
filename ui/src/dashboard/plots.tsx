// The live plots of writes per second and latency.

import type { JSX } from "preact";
import { useLayoutEffect, useRef } from "preact/hooks";
import uPlot from "uplot";
import { count, duration } from "../common/format";
import { Card } from "../common/layout";
import type { Mark } from "./marks";
import { type Sample, WINDOW } from "./rates";

const HEIGHT = 148;

/** The margins around a plot's area, in pixels. The axes are in the left and the bottom one. */
const MARGINS = { top: 8, right: 14, bottom: 22, left: 50 };

/** The labels of successive marks take turns in this many rows, so that they rarely overlap. */
const LABEL_ROWS = 5;

type Field = "writes" | "p50" | "p99";

/** Resolves a theme colour, which a canvas cannot take as a CSS variable. */
function colour(element: HTMLElement, name: string): string {
  element.style.color = `var(--${name})`;
  return getComputedStyle(element).color;
}

function create(element: HTMLElement, fields: Field[]): uPlot {
  const paint = (name: string) => () => colour(element, name);
  const axis: uPlot.Axis = {
    stroke: paint("muted"),
    font: "11px Inter, system-ui, sans-serif",
    grid: { stroke: paint("line"), width: 1 },
    ticks: { show: false },
  };
  const line = (field: Field): uPlot.Series =>
    field === "p99"
      ? { stroke: paint("warning"), width: 1.5, dash: [5, 4], points: { show: false } }
      : { stroke: paint("accent"), fill: "#5b8cff22", width: 2, points: { show: false } };
  const ago = (seconds: number) => (seconds === 0 ? "now" : `${seconds} s`);
  const options: uPlot.Options = {
    width: element.clientWidth,
    height: HEIGHT,
    padding: [MARGINS.top, MARGINS.right, 0, 0],
    legend: { show: false },
    cursor: { show: false },
    scales: {
      x: { time: false, range: [-WINDOW, 0] },
      y: { range: (_, _least, most) => [0, (most || 1) * 1.15] },
    },
    axes: [
      {
        ...axis,
        size: MARGINS.bottom,
        grid: { show: false },
        values: (_, ticks) => ticks.map(ago),
      },
      { ...axis, size: MARGINS.left, space: 26 },
    ],
    series: [{}, ...fields.map(line)],
  };
  return new uPlot(options, [[], ...fields.map(() => [])], element);
}

interface PlotsProps {
  samples: Sample[];
  marks: Mark[];
}

function Marks({ samples, marks, labelled }: PlotsProps & { labelled?: boolean }): JSX.Element {
  const now = samples.at(-1)?.time ?? 0;
  const line = ({ time, number, kind, text }: Mark) => {
    const age = Math.min(Math.max(now - time, 0) / WINDOW, 1);
    const side = age > 0.5 ? "left" : "right";
    return (
      <div key={number} class={`mark ${kind}`} style={{ right: `${100 * age}%` }}>
        {labelled && (
          <span style={{ bottom: `${2 + 17 * (number % LABEL_ROWS)}px`, [side]: "3px" }}>
            {text}
          </span>
        )}
      </div>
    );
  };
  const inset = Object.values(MARGINS).map((pixels) => `${pixels}px`);
  return (
    <div class="marks" style={{ inset: inset.join(" ") }}>
      {marks.map(line)}
    </div>
  );
}

function Plot(props: { samples: Sample[]; fields: Field[]; label: string }): JSX.Element {
  const { samples, fields, label } = props;
  const element = useRef<HTMLDivElement>(null);
  const plot = useRef<uPlot | null>(null);
  useLayoutEffect(() => {
    const parent = element.current;
    if (!parent) return undefined;
    const chart = create(parent, fields);
    plot.current = chart;
    const resize = new ResizeObserver(() =>
      chart.setSize({ width: parent.clientWidth, height: HEIGHT }),
    );
    resize.observe(parent);
    const theme = new MutationObserver(() => chart.redraw());
    theme.observe(document.documentElement, { attributes: true });
    return () => {
      resize.disconnect();
      theme.disconnect();
      chart.destroy();
    };
  }, []);
  useLayoutEffect(() => {
    const now = samples.at(-1)?.time ?? 0;
    const values = fields.map((field) => samples.map((sample) => sample[field]));
    plot.current?.setData([samples.map((sample) => sample.time - now), ...values]);
  }, [samples]);
  return <div class="plot" ref={element} role="img" aria-label={label} />;
}

export function Plots({ samples, marks }: PlotsProps): JSX.Element {
  const latest = samples.at(-1);
  const latency =
    latest?.p50 == null ? (
      "no writes through this peer"
    ) : (
      <>
        <span class="key solid">
          median <b>{duration(latest.p50)}</b>
        </span>
        <span class="key dashed">
          p99 <b>{duration(latest.p99)}</b>
        </span>
      </>
    );
  return (
    <div class="stack">
      <Card title="Writes per second" aside={<b data-testid="rate">{count(latest?.writes)}</b>}>
        <div class="marked">
          <Plot samples={samples} fields={["writes"]} label="Committed entries per second" />
          <Marks samples={samples} marks={marks} labelled />
        </div>
      </Card>
      <Card title="Write latency (ms)" aside={latency}>
        <div class="marked">
          <Plot samples={samples} fields={["p50", "p99"]} label="Median and p99 write latency" />
          <Marks samples={samples} marks={marks} />
        </div>
      </Card>
    </div>
  );
}
