// Banners for the problems that a peer's status reports.

import type { JSX } from "preact";
import { shortId } from "../common/format";
import { Banner } from "../common/layout";
import { Prose, sentence } from "./dialog";
import type { Status } from "./types";

export function Problems({ status }: { status: Status }): JSX.Element {
  const conflict =
    status.conflict &&
    `Another history of this group, ${shortId(status.conflict)}, is reachable. Choose the history to keep; see \`quorate step-aside --help\`.`;
  const problems: [string, string | null | undefined][] = [
    ["This peer has stopped participating", status.poisoned],
    ["The group is stalled", status.standstill],
    ["Split brain", conflict],
    ["States have diverged", status.diverged],
    ["Disk problem", status.disk],
    ["The backup is failing", status.backup?.error],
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
