// Peers on an ellipse, with the links between them.

import type { JSX } from "preact";
import { truncate } from "./format";

export interface Node {
  id: string;
  name: string;
  /** A Raft role, or `down`, `paused` or `unreachable`. */
  role: string;
  term: number | null;
  /** The fraction of a snapshot that the peer has fetched, during a catch-up. */
  progress?: number;
}

export interface Link {
  from: string;
  to: string;
  /** `snapshot` flows from `from` to `to`. The state of an `unobserved` link is unknown. */
  kind: "direct" | "relayed" | "down" | "unobserved" | "snapshot";
  label?: string;
  class?: string;
}

interface Point {
  x: number;
  y: number;
}

const [WIDTH, HEIGHT, RADIUS] = [560, 370, 25];

const SYMBOLS: Record<string, string> = {
  leader: "M-11 8h22l2-15-7 6-6-10-6 10-7-6z",
  follower: "M-9 0l6 7 12-14",
  learner: "M0-9v16m-7-7l7 7 7-7",
  joiner: "M0-9v18M-9 0h18",
  candidate: "M-6-5a6 6 0 1 1 8 6q-2 1-2 3m0 6v.1",
  paused: "M-5-8v16M5-8v16",
  down: "M-8-8l16 16m0-16l-16 16",
};

function place(index: number, total: number): Point {
  if (total === 1) return { x: WIDTH / 2, y: HEIGHT / 2 };
  const angle = (2 * Math.PI * index) / total - (total === 2 ? Math.PI : Math.PI / 2);
  const middle = HEIGHT / 2 + (total % 2 === 1 ? 10 : 0);
  return { x: WIDTH / 2 + 190 * Math.cos(angle), y: middle + 116 * Math.sin(angle) };
}

function NodeShape({ node, at }: { node: Node; at: Point }): JSX.Element {
  const symbol = SYMBOLS[node.role.replace("pre-", "")] ?? SYMBOLS.down;
  const detail = node.term == null ? node.role : `${node.role}, term ${node.term}`;
  // Labels point away from the centre, where the links are.
  const y = at.y < HEIGHT / 2 - 1 ? -RADIUS - 26 : RADIUS + 22;
  return (
    <g class={`node role-${node.role}`} transform={`translate(${at.x} ${at.y})`}>
      <circle r={RADIUS} />
      {node.progress != null && (
        <circle
          class="progress"
          r={RADIUS + 5}
          pathLength={1}
          stroke-dasharray={`${node.progress} 1`}
          transform="rotate(-90)"
        />
      )}
      <path d={symbol} />
      <text class="name" y={y}>
        {truncate(node.name, 20)}
      </text>
      <text class="detail" y={y + 16}>
        {detail}
      </text>
    </g>
  );
}

export function Topology({ nodes, links }: { nodes: Node[]; links: Link[] }): JSX.Element {
  const points = new Map(nodes.map((node, index) => [node.id, place(index, nodes.length)]));
  const leaders = nodes.filter((node) => node.role === "leader").map((node) => node.id);
  const drawn = links.flatMap((link) => {
    const [from, to] = [points.get(link.from), points.get(link.to)];
    return from && to ? [{ link, from, to, key: `${link.from} ${link.to} ${link.kind}` }] : [];
  });
  const summary = nodes.map((node) => `${node.name} is ${node.role}`).join(", ");
  return (
    <svg class="topology" viewBox={`0 0 ${WIDTH} ${HEIGHT}`} role="img" aria-label={summary}>
      {drawn.map(({ link, from, to, key }) => {
        const led = leaders.includes(link.from) || leaders.includes(link.to) ? "led" : "";
        const classes = `link ${link.kind} ${led} ${link.class ?? ""}`;
        return <line key={key} class={classes} x1={from.x} y1={from.y} x2={to.x} y2={to.y} />;
      })}
      {drawn.map(
        ({ link, from, to, key }) =>
          link.label && (
            <text key={key} class="link-label" x={(from.x + to.x) / 2} y={(from.y + to.y) / 2 + 4}>
              {link.label}
            </text>
          ),
      )}
      {nodes.map((node, index) => (
        <NodeShape key={node.id} node={node} at={place(index, nodes.length)} />
      ))}
    </svg>
  );
}
