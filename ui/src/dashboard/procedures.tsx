// Procedures, schedules and timer queues.

import type { JSX } from "preact";
import { count, duration, NONE, truncate, visible } from "../common/format";
import { Card, Table } from "../common/layout";
import type { Api } from "./api";
import { Failure } from "./dialog";
import { usePoll } from "./poll";

interface Procedure {
  name: string;
  calls: number;
  conflicts: number;
  starving: boolean;
}

interface Schedule {
  name: string;
  period_ms: number | null;
  last_run_ms: number | null;
  late: boolean;
  error: string | null;
}

interface Queue {
  name: string;
  timers: number;
  available: number;
  running: number;
  failed: number;
}

interface Listing {
  procedures: Procedure[];
  schedules: Schedule[];
  queues: Queue[];
}

function procedureRow(procedure: Procedure): JSX.Element {
  return (
    <tr key={procedure.name}>
      <td class="name">{visible(procedure.name)}</td>
      <td>{procedure.starving ? "Starving" : NONE}</td>
      <td class="number">{count(procedure.calls)}</td>
      <td class="number">{count(procedure.conflicts)}</td>
    </tr>
  );
}

function scheduleRow(schedule: Schedule): JSX.Element {
  const problem = [schedule.late && "Late", schedule.error].filter(Boolean).join(": ");
  const lastRun = schedule.last_run_ms;
  return (
    <tr key={schedule.name}>
      <td class="name">{visible(schedule.name)}</td>
      <td>{truncate(visible(problem), 120) || NONE}</td>
      <td class="number">{duration(schedule.period_ms)}</td>
      <td class="number">{lastRun === null ? NONE : new Date(lastRun).toLocaleString()}</td>
    </tr>
  );
}

function queueRow(queue: Queue): JSX.Element {
  return (
    <tr key={queue.name}>
      <td class="name">{visible(queue.name)}</td>
      <td class="number">{count(queue.timers)}</td>
      <td class="number">{count(queue.available)}</td>
      <td class="number">{count(queue.running)}</td>
      <td class="number">{count(queue.failed)}</td>
    </tr>
  );
}

export function Procedures({ api }: { api: Api }): JSX.Element {
  const load = () => api.get<Listing>("v1/procedures?consistency=local");
  const { data, error } = usePoll(load, 1_000, [api]);
  const hasFailed = data?.queues.some((queue) => queue.failed > 0);
  return (
    <>
      <Failure error={error?.status ? error : undefined} />
      <Card title="Procedures" aside="Since this peer's start">
        <Table
          columns={["Name", "Problem", ">Calls", ">Conflicts"]}
          empty="This peer offers no procedures."
        >
          {(data?.procedures ?? []).map(procedureRow)}
        </Table>
      </Card>
      <Card title="Schedules">
        <Table
          columns={["Name", "Problem", ">Period", ">Last run"]}
          empty="There are no schedules."
        >
          {(data?.schedules ?? []).map(scheduleRow)}
        </Table>
      </Card>
      <Card
        title="Timer queues"
        aside={hasFailed ? "quorate job list shows the errors" : undefined}
      >
        <Table
          columns={["Name", ">Timers", ">Waiting", ">Running", ">Failed"]}
          empty="This peer handles no queue."
        >
          {(data?.queues ?? []).map(queueRow)}
        </Table>
      </Card>
    </>
  );
}
