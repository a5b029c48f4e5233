// The timeline: a lane per peer, with faults, client operations and messages.

import { ticks } from "d3-array";
import type { JSX } from "preact";
import { useLayoutEffect, useMemo, useRef, useState } from "preact/hooks";
import {
  type Fault,
  type Message,
  nameLength,
  type Operation,
  peerName,
  peers,
  roleChanges,
  run,
  seconds,
  text,
  timeline,
  within,
} from "./record";

export interface Span {
  from: number;
  to: number;
}

/** The most messages that are drawn. More would hide each other. */
export const MESSAGES = 600;

const LEFT = 22 + Math.ceil(7.5 * nameLength);
const [RIGHT, AXIS, FAULT_ROW, MOST_FAULT_ROWS, LANE, BAR] = [14, 22, 17, 8, 50, 20];

/** Maps a time to a column, and clamps it to just outside the view. */
type Scale = (time: number) => number;

/** Assigns each fault to the first free row, or else to the row that becomes free first. */
const faultRows: number[] = (() => {
  const ends = Array<number>(MOST_FAULT_ROWS).fill(-1);
  return timeline.faults.rows.map(({ at, end }) => {
    const free = ends.findIndex((until) => until < at);
    const row = free < 0 ? ends.indexOf(Math.min(...ends)) : free;
    ends[row] = Math.max(ends[row] ?? 0, end ?? run.duration, at);
    return row;
  });
})();

const TOP = AXIS + FAULT_ROW * Math.max(new Set(faultRows).size, 1) + 14;

const laneY = (peer: number) => TOP + peer * LANE;

export function messagesIn({ from, to }: Span): Message[] {
  return within(timeline.messages.rows, from - (to - from) / 4, to);
}

/** Returns the first label that fits a width. */
function fit(width: number, ...labels: string[]): string | undefined {
  return labels.find((label) => label.length * 6.3 + 8 < width);
}

function FaultBand({ fault, row, x }: { fault: Fault; row: number; x: Scale }): JSX.Element {
  const left = x(fault.at);
  const width = Math.max(x(fault.end ?? run.duration) - left, 3);
  const y = AXIS + 4 + row * FAULT_ROW;
  const named = `${fault.kind} ${fault.peers.map(peerName).join(" ")}`;
  return (
    <g class="fault" data-testid="fault">
      <title>{`${seconds(fault.at)}: ${fault.text}`}</title>
      {fault.peers.map((peer) => (
        <rect
          key={peer}
          class="shade"
          x={left}
          width={width}
          y={laneY(peer) - 6}
          height={LANE - 6}
        />
      ))}
      <rect class="band" x={left} width={width} y={y} height={FAULT_ROW - 2} rx={3} />
      <text x={left + 4} y={y + 11}>
        {fit(width, fault.text, named, fault.kind)}
      </text>
    </g>
  );
}

const ABBREVIATIONS: Record<string, string> = { leader: "L", follower: "F", candidate: "C" };

/** Returns bars and their labels apart, because the arrows are drawn between the two. */
function roleBars(peer: number, span: Span, x: Scale): { bar: JSX.Element; label: JSX.Element }[] {
  const changes = roleChanges[peer] ?? [];
  let drawnUpTo = -1;
  return changes.flatMap(({ at, role, term }, index) => {
    const end = changes[index + 1]?.at ?? run.duration;
    const [left, right] = [x(at), Math.max(x(end), x(at) + 2)];
    if (end < span.from || at > span.to || right < drawnUpTo + 0.5) return [];
    drawnUpTo = right;
    const labels = [
      `${role}, term ${term}`,
      `${role} ${term}`,
      `${ABBREVIATIONS[role] ?? role} ${term}`,
    ];
    const bar = (
      <rect
        key={index}
        class={`bar role-${role}`}
        x={left}
        width={right - left}
        y={laneY(peer)}
        height={BAR}
      >
        <title>{`${seconds(at)}: ${peerName(peer)} is ${role} in term ${term}`}</title>
      </rect>
    );
    const label = (
      <text key={`${peer} ${index}`} class={`bar role-${role}`} x={left + 5} y={laneY(peer) + 14}>
        {fit(right - left, ...(role === "down" || role === "running" ? [role] : labels))}
      </text>
    );
    return { bar, label };
  });
}

export function describeOperation([at, end, , , request, reply]: Operation): string {
  const result = reply === null ? "no reply" : `${text(reply)}, after ${seconds((end ?? at) - at)}`;
  return `${text(request)}: ${result}`;
}

/** Draws successes as lines and failures as crosses, at most one of each per few pixels. */
function operationMarks(span: Span, x: Scale): JSX.Element[] {
  const taken = new Set<string>();
  return timeline.operations.rows.flatMap((operation, index) => {
    const [at, end, peer, ok] = operation;
    if (at > span.to || (ok ? (end ?? at) : at) < span.from) return [];
    const cell = `${peer} ${ok} ${Math.floor(x(at) / (ok ? 4 : 8))}`;
    if (taken.has(cell)) return [];
    taken.add(cell);
    const y = laneY(peer) + BAR + (ok ? 6 : 14);
    const shape = ok
      ? `M${x(at)} ${y}H${Math.max(x(end ?? at), x(at) + 0.1)}`
      : `M${x(at) - 2.5} ${y - 2.5}l5 5m0-5l-5 5`;
    return (
      <path key={index} class={ok ? "operation" : "operation failed"} d={shape}>
        <title>{`${seconds(at)}: ${describeOperation(operation)}`}</title>
      </path>
    );
  });
}

function messageLines(span: Span, x: Scale): JSX.Element[] {
  const messages = messagesIn(span);
  if (messages.length > MESSAGES) return [];
  return messages.map(([at, arrived, from, to, label], index) => {
    const down = to > from;
    const [start, end] = [laneY(from) + (down ? BAR : 0), laneY(to) + (down ? 0 : BAR)];
    const line = arrived === null ? `l6 ${down ? 18 : -18}` : `L${x(arrived)} ${end}`;
    const routine = /^(heartbeat|ack|commit)/.test(text(label)) ? "routine" : "";
    const fate = arrived === null ? ", never delivered" : "";
    return (
      <path
        key={index}
        data-testid="message"
        class={`message ${routine} ${fate && "lost"}`}
        d={`M${x(at)} ${start}${line}`}
      >
        <title>{`${seconds(at)}: ${peerName(from)} to ${peerName(to)}${fate}: ${text(label)}`}</title>
      </path>
    );
  });
}

function Drawing({ span, width }: { span: Span; width: number }): JSX.Element {
  const exact: Scale = (time) =>
    LEFT + ((time - span.from) / (span.to - span.from)) * (width - LEFT - RIGHT);
  const x: Scale = (time) => Math.min(Math.max(exact(time), LEFT), width - RIGHT);
  const marks = ticks(span.from, span.to, Math.max(width / 130, 2));
  const digits = Math.max(0, 6 - Math.floor(Math.log10((marks[1] ?? 1e6) - (marks[0] ?? 0))));
  const bottom = laneY(peers.length);
  const bars = peers.map((peer) => roleBars(peer, span, x));
  return (
    <>
      <clipPath id="plot">
        <rect x={LEFT} width={Math.max(width - LEFT - RIGHT, 0)} height={bottom} />
      </clipPath>
      {marks.map((time) => (
        <g key={time} class="tick">
          <path d={`M${x(time)} ${AXIS}V${bottom}`} />
          <text x={x(time)} y={14}>
            {x(time) < width - 36 && seconds(time, digits)}
          </text>
        </g>
      ))}
      <text class="lane-name muted" y={AXIS + 16}>
        faults
      </text>
      {timeline.faults.rows.map(
        (fault, index) =>
          fault.at <= span.to &&
          (fault.end ?? run.duration) >= span.from && (
            <FaultBand key={index} fault={fault} row={faultRows[index] ?? 0} x={x} />
          ),
      )}
      {peers.map((peer) => (
        <g key={peer} data-testid="lane">
          <text class="lane-name" y={laneY(peer) + 15}>
            {peerName(peer)}
          </text>
          {bars[peer]?.map(({ bar }) => bar)}
        </g>
      ))}
      {operationMarks(span, x)}
      <g clip-path="url(#plot)">{messageLines(span, exact)}</g>
      {bars.flat().map(({ label }) => label)}
    </>
  );
}

interface LanesProps {
  span: Span;
  time: number;
  onTime(time: number): void;
  onPan(from: number): void;
  onZoom(factor: number, around: number): void;
}

export function Lanes({ span, time, onTime, onPan, onZoom }: LanesProps): JSX.Element {
  const element = useRef<SVGSVGElement>(null);
  const drag = useRef<{ x: number; from: number; moved: boolean } | null>(null);
  const [width, setWidth] = useState(1000);
  useLayoutEffect(() => {
    const observer = new ResizeObserver(([entry]) => entry && setWidth(entry.contentRect.width));
    if (element.current) observer.observe(element.current);
    return () => observer.disconnect();
  }, []);
  const perPixel = (span.to - span.from) / (width - LEFT - RIGHT);
  const timeAt = ({ clientX }: MouseEvent) =>
    span.from + (clientX - (element.current?.getBoundingClientRect().left ?? 0) - LEFT) * perPixel;
  const marker = (at: number, kind: string) => {
    const x = LEFT + (at - span.from) / perPixel;
    const d = `M${x} ${AXIS}l-5 -6h10l-5 6V${laneY(peers.length)}`;
    return at >= span.from && at <= span.to && <path class={kind} d={d} />;
  };
  const drawing = useMemo(() => <Drawing span={span} width={width} />, [span, width]);
  return (
    <svg
      ref={element}
      class="lanes"
      height={laneY(peers.length)}
      role="img"
      aria-label="The roles of the peers over time"
      onPointerDown={(event) => {
        drag.current = { x: event.clientX, from: span.from, moved: false };
        event.currentTarget.setPointerCapture(event.pointerId);
      }}
      onPointerMove={(event) => {
        if (!drag.current) return;
        const distance = event.clientX - drag.current.x;
        drag.current.moved ||= Math.abs(distance) > 3;
        if (drag.current.moved) onPan(drag.current.from - distance * perPixel);
      }}
      onPointerUp={(event) => {
        if (drag.current && !drag.current.moved) onTime(timeAt(event));
      }}
      onLostPointerCapture={() => {
        drag.current = null;
      }}
      onWheel={(event) => {
        if (!event.ctrlKey && !event.metaKey) return;
        event.preventDefault();
        onZoom(event.deltaY < 0 ? 0.75 : 1 / 0.75, timeAt(event));
      }}
    >
      <defs>
        <marker
          id="arrow"
          viewBox="0 0 6 6"
          refX="6"
          refY="3"
          markerWidth="6"
          markerHeight="6"
          orient="auto"
        >
          <path d="M0 0l6 3-6 3z" />
        </marker>
      </defs>
      {drawing}
      {marker(time, "cursor")}
      {run.violation && marker(run.violation.at, "violation")}
    </svg>
  );
}
