// Banners for the problems that a peer's status reports.

import type { JSX } from "preact";
import { shortId } from "../common/format";
import { Banner } from "../common/layout";
import { Prose, sentence } from "./dialog";
import type { Playground, Status } from "./types";

export function Problems({
  status,
  playground,
}: {
  status: Status;
  playground?: Playground;
}): JSX.Element {
  const name = (id: string) =>
    playground?.peers.find(({ peer }) => peer.startsWith(id))?.name ?? id;
  const stall = status.standstill
    ?.replace(/\b[0-9a-f]{10}\b/g, name)
    .replace(
      /election is in progress$/,
      "$&. If it does not end, start or resume the other voters.",
    );
  const conflict =
    status.conflict &&
    `Another history of this group, ${shortId(status.conflict)}, is reachable. Choose the history to keep; see \`quorate step-aside --help\`.`;
  const problems: [string, string | null | undefined][] = [
    ["This peer has stopped participating", status.poisoned],
    ["The group is stalled", stall],
    ["Split brain", conflict],
    ["States have diverged", status.diverged],
    ["States differ", status.digest_mismatch],
    ["The state is near its limit", status.quota_warning],
    ["This peer cannot keep up", status.lag_warning],
    ["A member is stuck", status.stuck_warning?.replace(/\b[0-9a-f]{10}\b/g, name)],
    ["Disk problem", status.disk],
    ["The backup is failing", status.backup?.error],
    ["The backup is off", status.backup_warning],
    ["Discovery problem", status.problems.join("\n")],
  ];
  return (
    <>
      {problems.map(
        ([title, text]) =>
          text && (
            <Banner key={title} kind="warning" title={title}>
              <Prose text={sentence(text)} />
            </Banner>
          ),
      )}
    </>
  );
}
