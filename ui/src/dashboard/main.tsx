// The dashboard and the playground: tabs, the connection to the peer, and the token.

import { type JSX, render } from "preact";
import { useEffect, useMemo, useState } from "preact/hooks";
import { shortId, visible } from "../common/format";
import { Banner, Header } from "../common/layout";
import { Api, type ApiError, asApiError, token } from "./api";
import { leaderOf } from "./cluster";
import { Collections } from "./collections";
import { Coordination } from "./coordination";
import { Failure } from "./dialog";
import { Keys } from "./keys";
import { useMarks } from "./marks";
import { Overview } from "./overview";
import { type Act, Controls } from "./playground";
import { usePoll } from "./poll";
import { Problems } from "./problems";
import { useSamples } from "./rates";
import { Storage } from "./storage";
import { TokenForm } from "./token";
import type { Playground, Status } from "./types";

/** `open`, `token` or `playground`, as the server wrote it into the page. */
const MODE = document.body.dataset.mode;

const TITLE = MODE === "playground" ? "playground" : "dashboard";

const TABS = {
  overview: "Overview",
  keys: "Keys",
  collections: "Collections",
  locks: "Leases and locks",
  storage: "Storage",
};

function useTab(): string {
  const read = () => Object.keys(TABS).find((tab) => location.hash === `#${tab}`) ?? "overview";
  const [tab, setTab] = useState(read);
  useEffect(() => addEventListener("hashchange", () => setTab(read())), []);
  return tab;
}

/** Returns the playground's peer to ask: the chosen one, or the leader, or any that runs. */
function peerToAsk(playground: Playground | null | undefined, chosen: string): string | undefined {
  if (!playground) return undefined;
  const running = playground.peers.filter((peer) => peer.state === "running");
  return (running.find(({ name }) => name === chosen) ?? leaderOf(playground) ?? running[0])?.name;
}

function Dashboard({ onRefused }: { onRefused(): void }): JSX.Element {
  const tab = useTab();
  const [chosen, setChosen] = useState("");
  const [failure, setFailure] = useState<ApiError>();
  const load = async () =>
    MODE === "playground" ? new Api().get<Playground>("v1/playground") : null;
  const polled = usePoll(load, MODE === "playground" ? 250 : 60_000, []);
  const playground = polled.data ?? undefined;
  const peer = peerToAsk(playground, chosen);
  const api = useMemo(() => new Api(peer), [peer]);
  const { data: status, error } = usePoll(() => api.get<Status>("v1/status"), 500, [api]);
  const samples = useSamples(api);
  const marks = useMarks(status, playground);
  useEffect(() => {
    if (error?.status === 401) onRefused();
  }, [error]);
  const act: Act = (path, body) => {
    setFailure(undefined);
    const failed = (thrown: unknown) => setFailure(asApiError(thrown));
    api.post(`v1/playground/${path}`, body).then(polled.refresh, failed);
  };
  const offline = (playground ? polled.error : error)?.status === 0;
  const waiting = MODE === "playground" && !playground;
  return (
    <>
      <Header title={TITLE}>
        <nav aria-label="Views">
          {Object.entries(TABS).map(([id, label]) => (
            <a key={id} href={`#${id}`} aria-current={id === tab ? "page" : undefined}>
              {label}
            </a>
          ))}
        </nav>
        {playground ? (
          <label class="row muted">
            View from
            <select value={chosen} onChange={(event) => setChosen(event.currentTarget.value)}>
              <option value="">the leader</option>
              {playground.peers.map(({ name, state }) => (
                <option key={name} disabled={state !== "running"}>
                  {name}
                </option>
              ))}
            </select>
          </label>
        ) : (
          status && (
            <span class="muted">
              {visible(`Group ${status.group} in network ${status.network}`)}, peer{" "}
              {shortId(status.peer)}
            </span>
          )
        )}
      </Header>
      <main class={offline ? "offline" : undefined}>
        {offline && (
          <Banner kind="error" title={`The ${playground ? "playground" : "peer"} does not respond`}>
            <p>This page shows the last known state, and reconnects by itself.</p>
          </Banner>
        )}
        {playground && <Controls playground={playground} act={act} />}
        <Failure error={failure ?? (error?.status ? error : undefined)} />
        {status && !error && <Problems status={status} playground={playground} />}
        {tab === "overview" && !waiting && (
          <Overview {...{ api, status, samples, marks, playground, act }} />
        )}
        {tab === "keys" && <Keys api={api} />}
        {tab === "collections" && <Collections api={api} />}
        {tab === "locks" && <Coordination api={api} />}
        {tab === "storage" && <Storage api={api} status={status} />}
      </main>
    </>
  );
}

function App(): JSX.Element {
  const [asking, setAsking] = useState(MODE === "token" && !token.get());
  if (!asking) return <Dashboard onRefused={() => setAsking(true)} />;
  return (
    <>
      <Header title={TITLE} />
      <main>
        <TokenForm refused={token.get() !== null} onDone={() => setAsking(false)} />
      </main>
    </>
  );
}

document.title = `Quorate ${TITLE}`;
render(<App />, document.body.appendChild(document.createElement("div")));
