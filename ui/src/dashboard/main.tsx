// The dashboard and the playground: tabs, the connection to the peer, and the token.

import { type JSX, render } from "preact";
import { useEffect, useMemo, useState } from "preact/hooks";
import { shortId, visible } from "../common/format";
import { Banner, Header } from "../common/layout";
import { Access } from "./access";
import { Api, type ApiError, asApiError, token } from "./api";
import { leaderOf } from "./cluster";
import { Collections } from "./collections";
import { Coordination } from "./coordination";
import { Failure } from "./dialog";
import { Keys } from "./keys";
import { useMarks } from "./marks";
import { Overview } from "./overview";
import { type Act, Controls } from "./playground";
import type { Playground } from "./playground-types";
import { usePoll } from "./poll";
import { Problems } from "./problems";
import { Procedures } from "./procedures";
import { useSamples } from "./rates";
import { ADMINISTRATOR, CallerContext, prefixes, useCaller } from "./rights";
import { Storage } from "./storage";
import { TokenForm } from "./token";
import type { SelfBody, StatusBody } from "./types";

/** `open`, `token` or `playground`, as the server wrote it into the page. */
const MODE = document.body.dataset.mode;

const TITLE = MODE === "playground" ? "playground" : "dashboard";

/** Returns the ids and labels of the tabs that have something to show to the caller. */
function tabsFor(caller: SelfBody): [string, string][] {
  const tabs: [string, string, boolean][] = [
    ["overview", "Overview", true],
    ["keys", "Keys", prefixes(caller, "read", "kv").length > 0],
    ["collections", "Collections", caller.admin || caller.grants.some((it) => it.right === "read")],
    // Listing the locks needs the right to all of them.
    [
      "locks",
      caller.admin ? "Leases and locks" : "Locks",
      prefixes(caller, "lock")[0]?.length === 0,
    ],
    ["procedures", "Procedures", caller.admin && MODE !== "playground"],
    ["storage", "Storage", caller.admin],
    ["access", "Access", caller.admin && MODE !== "playground"],
  ];
  return tabs.flatMap(([id, label, shown]) => (shown ? [[id, label]] : []));
}

function useTab(tabs: [string, string][]): string {
  const [hash, setHash] = useState(location.hash);
  useEffect(() => {
    const read = () => setHash(location.hash);
    addEventListener("hashchange", read);
    read();
    return () => removeEventListener("hashchange", read);
  }, []);
  return tabs.find(([id]) => hash === `#${id}`)?.[0] ?? "overview";
}

/** Returns the playground's peer to ask: the chosen one, or the leader, or any that runs. */
function peerToAsk(playground: Playground | null | undefined, chosen: string): string | undefined {
  if (!playground) return undefined;
  const running = playground.peers.filter((peer) => peer.state === "running");
  return (running.find(({ name }) => name === chosen) ?? leaderOf(playground) ?? running[0])?.name;
}

interface SessionProps {
  /** Shows the form for a token, with the peer's refusal of the current one. */
  askForToken(refusal?: ApiError): void;
}

function ChangeToken({ askForToken }: SessionProps): JSX.Element | null {
  if (token.get() === null) return null;
  const change = () => {
    token.clear();
    askForToken();
  };
  return (
    <button type="button" class="quiet" onClick={change}>
      Change token
    </button>
  );
}

function Dashboard({ askForToken }: SessionProps): JSX.Element {
  const caller = useCaller();
  const tabs = tabsFor(caller);
  const tab = useTab(tabs);
  const [chosen, setChosen] = useState("");
  const [failure, setFailure] = useState<ApiError>();
  const load = async () =>
    MODE === "playground" ? new Api().get<Playground>("v1/playground") : null;
  const polled = usePoll(load, MODE === "playground" ? 250 : 60_000, []);
  const playground = polled.data ?? undefined;
  const peer = peerToAsk(playground, chosen);
  const api = useMemo(() => new Api(peer), [peer]);
  const { data: status, error } = usePoll(() => api.get<StatusBody>("v1/status"), 500, [api]);
  const samples = useSamples(api, caller.admin);
  const marks = useMarks(status, playground);
  useEffect(() => {
    if (error?.refusesToken) askForToken(error);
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
          {tabs.map(([id, label]) => (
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
              {caller.admin || `, as ${visible(caller.principal)}`}
            </span>
          )
        )}
        <ChangeToken askForToken={askForToken} />
      </Header>
      <main class={offline ? "offline" : undefined}>
        {offline && (
          <Banner kind="error" title={`The ${playground ? "playground" : "peer"} does not respond`}>
            <p>This page shows the last known state, and reconnects by itself.</p>
          </Banner>
        )}
        {playground && <Controls playground={playground} act={act} />}
        <Failure error={failure ?? (error?.status ? error : undefined)} />
        {status && !error && <Problems status={status} />}
        {tab === "overview" && !waiting && (
          <Overview {...{ api, status, samples, marks, playground, act }} />
        )}
        {tab === "keys" && <Keys api={api} />}
        {tab === "collections" && <Collections api={api} />}
        {tab === "locks" && <Coordination api={api} />}
        {tab === "procedures" && <Procedures api={api} />}
        {tab === "storage" && <Storage api={api} status={status} />}
        {tab === "access" && <Access api={api} />}
      </main>
    </>
  );
}

/** Asks what the token allows before any other request, so that a wrong one is sent only once. */
function Session({ askForToken }: SessionProps): JSX.Element {
  const load = async () =>
    MODE === "playground" ? ADMINISTRATOR : new Api().get<SelfBody>("v1/access/self");
  const { data: caller, error } = usePoll(load, 2_000, []);
  useEffect(() => {
    if (error?.refusesToken) askForToken(error);
  }, [error]);
  if (caller) {
    return (
      <CallerContext.Provider value={caller}>
        <Dashboard askForToken={askForToken} />
      </CallerContext.Provider>
    );
  }
  return (
    <>
      <Header title={TITLE}>
        <ChangeToken askForToken={askForToken} />
      </Header>
      <main>{!error?.refusesToken && <Failure error={error} />}</main>
    </>
  );
}

function App(): JSX.Element {
  const [asking, setAsking] = useState(MODE === "token" && !token.get());
  const [refusal, setRefusal] = useState<ApiError>();
  const askForToken = (error?: ApiError) => {
    setRefusal(token.get() === null ? undefined : error);
    setAsking(true);
  };
  if (!asking) return <Session askForToken={askForToken} />;
  const done = (text: string) => {
    token.set(text);
    setAsking(false);
  };
  return (
    <>
      <Header title={TITLE} />
      <main>
        <TokenForm refusal={refusal} onDone={done} />
      </main>
    </>
  );
}

document.title = `Quorate ${TITLE}`;
render(<App />, document.body.appendChild(document.createElement("div")));
