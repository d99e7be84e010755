// Scale a service, change its image, roll it back, run a job.

import type { JSX } from "preact";
import { useEffect, useState } from "preact/hooks";
import { ApiError } from "../api/client.ts";
import type { Service } from "../api/types.ts";
import type { Loaded } from "../data/poll.ts";
import { type Change, command, isReplicas } from "../model/changes.ts";
import { plural } from "../model/format.ts";
import { isReference, shortImage } from "../model/image.ts";
import { imageOf, isJob, scaleOf } from "../model/service.ts";
import { Diff } from "../ui/Diff.tsx";
import { Await, Notice } from "../ui/States.tsx";
import { ActionButton, Confirm } from "./Action.tsx";
import { RebalanceAction } from "./Rebalance.tsx";
import { changeService, Overtaken, readService } from "./requests.ts";

const NAMES = { scale: "Scale", image: "Change image", rollback: "Roll back", run: "Run now" } as const;

type Kind = Change["kind"];

function isValid(change: Change): boolean {
  if (change.kind === "scale") return isReplicas(change.replicas);
  return change.kind !== "image" || isReference(change.image);
}

interface FieldProps {
  kind: "scale" | "image";
  value: string;
  isValid: boolean;
  onInput: (text: string) => void;
}

function Field({ kind, value, isValid: valid, onInput }: FieldProps): JSX.Element {
  const rule = kind === "scale" ? "Enter a whole number." : "Enter a reference, such as example/web:2.";
  return (
    <div class="labelled">
      <label for="change">{kind === "scale" ? "Replicas" : "Image"}</label>
      <input
        id="change"
        class="field mono"
        inputMode={kind === "scale" ? "numeric" : "text"}
        autocomplete="off"
        autocapitalize="off"
        spellcheck={false}
        aria-invalid={!valid}
        value={value}
        onFocus={(event) => kind === "scale" && event.currentTarget.select()}
        onInput={(event) => onInput(event.currentTarget.value.trim())}
      />
      {!valid && <span class="muted">{rule}</span>}
    </div>
  );
}

function Consequence({ service, change }: { service: Service; change: Change }): JSX.Element {
  if (change.kind === "rollback") {
    return (
      <>
        <p>The previous specification comes back, which changes this:</p>
        <div class="framed">
          <Diff before={service.Spec} after={service.PreviousSpec ?? service.Spec} />
        </div>
      </>
    );
  }
  if (change.kind === "run") {
    return (
      <p>
        The job runs once, and replaces a run that is in progress.{" "}
        {service.CronStatus && "Its schedule stays as it is."}
      </p>
    );
  }
  if (change.kind === "image") {
    return (
      <p>
        The service has <code>{shortImage(imageOf(service.Spec))}</code> now. The new image is pinned to its digest, and
        the service keeps its registry credentials.
      </p>
    );
  }
  return (
    <>
      <p>
        The service has {plural(scaleOf(service.Spec) ?? 0, "replica")} now.{" "}
        {isJob(service) && !service.CronStatus && "The job will run again."}
      </p>
      {/^0+$/.test(change.replicas) && <Notice tone="warn">All of its tasks will stop.</Notice>}
    </>
  );
}

function ChangeDialog({ service, kind, onClose }: { service: Service; kind: Kind; onClose: () => void }): JSX.Element {
  const [text, setText] = useState(
    kind === "scale" ? String(scaleOf(service.Spec)) : shortImage(imageOf(service.Spec)),
  );
  // The dialog does not follow the service: the user confirms a change of what it shows.
  const [shown, setShown] = useState<Loaded<Service>>({});
  const [earlier, setEarlier] = useState<Service>();
  useEffect(() => {
    readService(service.ID).then(
      (data) => setShown({ data }),
      (error) => setShown({ error: ApiError.from(error) }),
    );
  }, [service.ID]);
  const change: Change =
    kind === "scale" ? { kind, replicas: text } : kind === "image" ? { kind, image: text } : { kind };
  const run = async (): Promise<string[]> => {
    try {
      return shown.data ? await changeService(shown.data, change) : [];
    } catch (error) {
      if (error instanceof Overtaken) {
        setEarlier(shown.data);
        setShown({ data: error.now });
      }
      throw error;
    }
  };
  const name = service.Spec.Name;
  const titles: Partial<Record<Kind, string>> = { image: `Change the image of ${name}`, run: `Run ${name} now` };
  return (
    <Confirm
      name={NAMES[kind]}
      title={titles[kind] ?? `${NAMES[kind]} ${name}`}
      command={command(name, change)}
      isReady={Boolean(shown.data) && isValid(change)}
      run={run}
      onClose={onClose}
    >
      {(kind === "scale" || kind === "image") && (
        <Field kind={kind} value={text} isValid={isValid(change)} onInput={setText} />
      )}
      <Await loaded={shown} what="the service">
        {(it) => <Consequence service={it} change={change} />}
      </Await>
      {earlier && (
        <div class="labelled">
          <span>Changed meanwhile</span>
          <div class="framed">
            <Diff before={earlier.Spec} after={shown.data?.Spec} />
          </div>
        </div>
      )}
    </Confirm>
  );
}

export function ServiceActions({ service }: { service: Service }): JSX.Element {
  const [kind, setKind] = useState<Kind>();
  const button = (it: Kind, icon: "scale" | "image" | "undo" | "play", obstacle?: string): JSX.Element => (
    <ActionButton
      name={NAMES[it]}
      icon={icon}
      ability="release"
      serviceId={service.ID}
      obstacle={obstacle}
      onClick={() => setKind(it)}
    />
  );
  const isGlobal = scaleOf(service.Spec) === undefined;
  return (
    <>
      {isJob(service) && button("run", "play")}
      {button("scale", "scale", isGlobal ? "A global service has one task on each node." : undefined)}
      {button("image", "image")}
      {button("rollback", "undo", service.PreviousSpec ? undefined : "The service has no previous specification.")}
      {service.Spec.Mode.Replicated && <RebalanceAction service={service} />}
      {kind && <ChangeDialog service={service} kind={kind} onClose={() => setKind(undefined)} />}
    </>
  );
}
