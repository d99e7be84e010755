// Why an edge passes or is dropped: the policy's verdict with its rule, and the other drop reasons.

import type { ComponentChildren, JSX } from "preact";
import { useServices } from "../../data/swarm.ts";
import { plural, sentence } from "../../model/format.ts";
import type { Tone } from "../../model/tone.ts";
import { Command, CopyButton } from "../../ui/Command.tsx";
import { admission } from "../graph/admit.ts";
import type { Edge, Verdict } from "../graph/matrix.ts";
import type { Link } from "../graph/parties.ts";
import { isPolicy, portOf, stateOf, urgency } from "../graph/traffic.ts";

const MOST_PORTS = 6;

function Reason({ tone, children }: { tone: Tone; children: ComponentChildren }): JSX.Element {
  return <div class={`map-reason tone-${tone}`}>{children}</div>;
}

/** A long label wraps between its rules. */
function Label({ text }: { text: string }): JSX.Element {
  return <code>{text.split(/(?<=[=,])/).flatMap((part) => [part, <wbr key={part} />])}</code>;
}

function Admit({ pair, edge, isEgress }: { pair: Link; edge: Edge; isEgress: boolean }): JSX.Element {
  const services = useServices().data;
  const found = admission({ ...pair, edge }, isEgress, (name) => {
    const service = services?.find((it) => it.Spec.Name === name);
    return service && (service.Spec.Labels ?? {});
  });
  if (!found) return <p>No name selects only this peer. A rule with its address or one of its labels may admit it.</p>;
  return (
    <>
      <p>
        This label of {found.service} would admit it
        {found.isFirst && ". As its first rule, it would shut out all other peers"}:
      </p>
      <div class="map-admit">
        <Label text={found.label} />
        <CopyButton text={found.command} label="Copy the command that adds it" />
      </div>
      {found.isOfStack && <p>Put it into the stack's file too, or the next deployment removes it.</p>}
    </>
  );
}

function Judged({ pair, edge, verdict }: { pair: Link; edge: Edge; verdict: Verdict }): JSX.Element {
  const owner = verdict.Egress ? `the egress policy of ${pair.from.name}` : `the policy of ${pair.to.name}`;
  if (verdict.Verdict === "allowed") {
    return (
      <Reason tone="ok">
        <p>
          <b>{portOf(edge)} is allowed</b> by {owner}.
        </p>
        {verdict.Rule && <Label text={verdict.Rule} />}
      </Reason>
    );
  }
  const isDenied = verdict.Verdict === "denied";
  const packets = plural(verdict.Packets ?? 0, "packet was", "packets were");
  return (
    <Reason tone={isDenied ? "bad" : "warn"}>
      <p>
        <b>No rule allows {portOf(edge)}</b> in {owner}.
        {verdict.Packets && ` ${packets} ${isDenied ? "dropped" : "audited and passed"}.`}
      </p>
      {verdict.Labels && <p>Its rules are:</p>}
      {verdict.Labels?.map((label) => (
        <Label key={label} text={label} />
      ))}
      <Admit pair={pair} edge={edge} isEgress={verdict.Egress ?? false} />
    </Reason>
  );
}

function OfPort({ pair, edge }: { pair: Link; edge: Edge }): JSX.Element {
  const verdicts = (edge.Verdicts ?? []).toSorted(
    (a, b) => Number(a.Verdict === "allowed") - Number(b.Verdict === "allowed"),
  );
  const isJudged = verdicts.some((it) => it.Verdict === "denied");
  return (
    <>
      {edge.Drops?.filter((drop) => !(isJudged && isPolicy(drop.Reason))).map((drop) => (
        <Reason key={drop.Reason} tone="bad">
          <p>
            <b>{sentence(drop.Description ?? drop.Reason)}.</b>{" "}
            {plural(drop.Packets ?? 0, "packet was", "packets were")} dropped on {portOf(edge)}. This command shows the
            last one, and what to do:
          </p>
          <Command text="swarm-manager drops" />
        </Reason>
      ))}
      {verdicts.map((verdict) => (
        <Judged
          key={`${verdict.Verdict} ${verdict.Egress} ${verdict.Rule}`}
          pair={pair}
          edge={edge}
          verdict={verdict}
        />
      ))}
    </>
  );
}

export function Reasons({ pair }: { pair: Link }): JSX.Element {
  const edges = pair.edges
    .filter((edge) => edge.Verdicts || edge.Drops)
    .sort((a, b) => urgency(stateOf(b)) - urgency(stateOf(a)));
  return (
    <section class="map-reasons" aria-label="Rules and drops">
      {edges.length === 0 && <p class="muted">No policy applies to this edge, and no packet was dropped.</p>}
      {edges.slice(0, MOST_PORTS).map((edge) => (
        <OfPort key={`${edge.Protocol} ${portOf(edge)}`} pair={pair} edge={edge} />
      ))}
      {edges.length > MOST_PORTS && <p class="muted">The table has {edges.length - MOST_PORTS} more ports.</p>}
    </section>
  );
}
