// Banners for the problems that a peer's status reports.

import type { JSX } from "preact";
import { Banner } from "../common/layout";
import { Prose, sentence } from "./dialog";
import type { AlarmBody, StatusBody } from "./types";

/** `quorate proxy` may show a peer of release 0.1.4 or earlier, which has no list. */
const WITHOUT_LIST: Pick<AlarmBody, "title" | "message" | "next_step"> = {
  title: "This peer runs an older release",
  message: "this page cannot show its problems",
  next_step: "run `quorate status`",
};

export function Problems({ status }: { status: StatusBody }): JSX.Element {
  return (
    <>
      {(status.alarms ?? [WITHOUT_LIST]).map(({ title, message, next_step }, at) => (
        <Banner key={at} kind="warning" title={title}>
          <Prose text={sentence(`${message}; ${next_step}`)} />
        </Banner>
      ))}
    </>
  );
}
