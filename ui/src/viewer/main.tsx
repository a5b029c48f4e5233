// The simulation viewer: the verdict, the timeline, and the cluster at the chosen time.

import { median } from "d3-array";
import { type JSX, render } from "preact";
import { useEffect, useState } from "preact/hooks";
import { count, visible } from "../common/format";
import { Banner, Card, Header, RoleTag } from "../common/layout";
import { Lanes, MESSAGES, messagesIn, type Span } from "./lanes";
import { ClusterAt, Steps } from "./moment";
import { failureTitle, type Message, peerName, run, seconds, timeline, within } from "./record";

/** A little room after the end, so that the violation is not drawn on the edge. */
const END = Math.max(run.duration, 1_000) * 1.01;
const WHOLE: Span = { from: 0, to: END };
const SHORTEST = 20;

function spanAt(from: number, length: number): Span {
  const clamped = Math.min(Math.max(length, SHORTEST), END);
  const start = Math.min(Math.max(from, 0), END - clamped);
  return { from: start, to: start + clamped };
}

/**
 * Returns a span that ends just after `time`, in which single messages can be told apart: it has at
 * most 40 of them, and a typical one crosses a twentieth of it. It always has the last message.
 */
function closeUp(time: number): Span {
  const earlier = within(timeline.messages.rows, 0, time).slice(-40);
  const age = (message?: Message) => time - (message?.[0] ?? 0);
  const delay = median(earlier, ([at, arrived]) => (arrived === null ? undefined : arrived - at));
  const readable = Math.min(age(earlier[0]), 20 * (delay ?? time));
  const length = Math.max(readable, age(earlier.at(-1)), SHORTEST);
  return { from: Math.max(time - length, 0), to: time + length / 10 };
}

function Verdict({ onShow }: { onShow(time: number): void }): JSX.Element {
  const { violation, replay } = run;
  const command = replay && <code>{visible(replay)}</code>;
  if (!violation) {
    return (
      <Banner kind="success" title="No invariant was violated">
        {command}
      </Banner>
    );
  }
  const place = violation.peer === null ? "" : ` at ${peerName(violation.peer)}`;
  return (
    <Banner
      kind="error"
      title={`${failureTitle(violation.invariant)}${place}, after ${seconds(violation.at)}`}
    >
      <p>{visible(violation.detail)}</p>
      <div class="row">
        <button type="button" class="primary" onClick={() => onShow(violation.at)}>
          Go to the violation
        </button>
        {command}
      </div>
    </Banner>
  );
}

function Legend({ span }: { span: Span }): JSX.Element {
  const first = timeline.messages.rows[0]?.[0] ?? 0;
  const cut = timeline.messages.dropped > 0 || first > run.duration / 10;
  let messages = "Arrows are messages; a dashed one was never delivered.";
  if (messagesIn(span).length > MESSAGES) messages = "Zoom in to see messages.";
  if (cut && span.to < first) messages = `Messages are recorded from ${seconds(first, 1)} on.`;
  return (
    <p class="row muted legend">
      {["leader", "follower", "candidate", "learner", "down"].map((role) => (
        <RoleTag key={role} name={role} />
      ))}
      {!run.names && (
        <span>
          Under a lane, lines are successful client operations and crosses are failed ones.
        </span>
      )}
      <span>{messages}</span>
      <span>Drag to pan; Ctrl and the wheel zoom.</span>
    </p>
  );
}

function Viewer(): JSX.Element {
  const [span, setSpan] = useState(WHOLE);
  const [time, setRawTime] = useState(run.violation?.at ?? Math.round(run.duration / 2));
  const [playing, setPlaying] = useState(false);
  const length = span.to - span.from;
  const setTime = (wanted: number) => {
    const at = Math.round(Math.min(Math.max(wanted, 0), run.duration));
    setRawTime(at);
    if (at < span.from || at > span.to) setSpan(spanAt(at - length / 2, length));
  };
  useEffect(() => {
    if (playing && time >= run.duration) setPlaying(false);
    const timer = playing
      ? setTimeout(() => setTime(time + Math.ceil(length / 300)), 50)
      : undefined;
    return () => clearTimeout(timer);
  }, [playing, time]);
  const zoom = (factor: number, around: number) =>
    setSpan(spanAt(around - (around - span.from) * factor, length * factor));
  const show = (at: number) => {
    setSpan(closeUp(at));
    setRawTime(at);
  };
  const play = () => {
    if (time >= run.duration) setTime(span.from);
    setPlaying(!playing);
  };
  const button = (label: string, onClick: () => void) => (
    <button type="button" onClick={onClick}>
      {label}
    </button>
  );
  const controls = (
    <>
      {button(playing ? "Pause" : "Play", play)}
      {button("Earlier", () => setTime(span.from - length / 4))}
      {button("Later", () => setTime(span.to + length / 4))}
      {button("Zoom in", () => zoom(1 / 4, time))}
      {button("Zoom out", () => zoom(4, time))}
      {button("Whole run", () => setSpan(WHOLE))}
    </>
  );
  const faults = timeline.faults.rows.length + timeline.faults.dropped;
  const facts = [
    `Seed ${run.seed}`,
    run.subject,
    `${run.peers} ${run.names ? "hosts" : "peers"}`,
    run.groups > 1 && `one of ${run.groups} groups`,
    seconds(run.duration, 1),
    `${count(faults)} faults`,
    `${count(run.events)} events`,
  ];
  return (
    <>
      <Header title="simulation">
        <span class="muted">{visible(facts.filter(Boolean).join(" \u00b7 "))}</span>
      </Header>
      <main>
        <Verdict onShow={show} />
        <Card title="Timeline" aside={controls}>
          <Lanes
            span={span}
            time={time}
            onTime={setTime}
            onZoom={zoom}
            onPan={(from) => setSpan(spanAt(from, length))}
          />
          <input
            type="range"
            aria-label="Time"
            aria-valuetext={seconds(time)}
            min={0}
            max={1000}
            value={(1000 * (time - span.from)) / length}
            onInput={(event) =>
              setTime(span.from + (length * event.currentTarget.valueAsNumber) / 1000)
            }
          />
          <Legend span={span} />
        </Card>
        <div class="columns">
          <ClusterAt time={time} />
          <Steps time={time} onTime={setTime} />
        </div>
      </main>
    </>
  );
}

document.title = `Seed ${run.seed}: ${run.violation?.invariant ?? "no violation"}`;
render(<Viewer />, document.body.appendChild(document.createElement("div")));
