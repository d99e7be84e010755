// Scale a service, change its image, roll it back, restart it, run a job, promote its canaries.

import type { JSX } from "preact";
import { useEffect, useState } from "preact/hooks";
import { ApiError } from "../api/client.ts";
import type { Service } from "../api/types.ts";
import type { Loaded } from "../data/poll.ts";
import { useHealth, useReleases } from "../data/swarm.ts";
import { type Change, command, isReplicas } from "../model/changes.ts";
import { plural } from "../model/format.ts";
import { isReference, shortImage } from "../model/image.ts";
import { rollbackTarget } from "../model/release.ts";
import { expectedTasks, imageOf, isJob, replicas, scaleOf } from "../model/service.ts";
import { isTroubled } from "../model/tone.ts";
import { Diff } from "../ui/Diff.tsx";
import type { IconName } from "../ui/Icon.tsx";
import { Await, Notice } from "../ui/States.tsx";
import { ActionButton, Confirm } from "./Action.tsx";
import { EnvironmentAction } from "./Environment.tsx";
import { RebalanceAction } from "./Rebalance.tsx";
import { changeService, Overtaken, readService } from "./requests.ts";

const NAMES = {
  scale: "Scale",
  image: "Change image",
  rollback: "Roll back",
  run: "Run now",
  restart: "Restart",
  promote: "Promote",
  end: "End trial",
} as const;

type Kind = keyof typeof NAMES;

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

/** `text` is the content of the dialog's field. */
function changeOf(kind: Kind, text: string, service: Service): Change {
  switch (kind) {
    case "scale":
      return { kind, replicas: text };
    case "image":
      return { kind, image: text };
    case "promote":
      return { kind, release: service.Trial?.Release ?? 0 };
    case "end":
      return { kind: "rollback" };
    case "rollback": {
      const target = rollbackTarget(service.Releases);
      return target ? { kind: "restore", release: target.Number } : { kind };
    }
    default:
      return { kind };
  }
}

function Consequence({ service, change }: { service: Service; change: Change }): JSX.Element {
  if (change.kind === "promote") {
    return <p>The canaries stay, and the other tasks are replaced with release {change.release} as in an update.</p>;
  }
  if (change.kind === "restore") {
    const later = service.Releases?.filter((release) => release.Number > change.release) ?? [];
    return (
      <>
        <p>Release {change.release} comes back, which is the last one that has worked. This undoes:</p>
        <ul aria-label="Undone releases">
          {later.map((release) => (
            <li key={release.Number}>
              Release {release.Number}: <code>{release.Changes.map(({ Summary }) => Summary).join(", ")}</code>
            </li>
          ))}
        </ul>
      </>
    );
  }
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
  if (change.kind === "restart") {
    return (
      <p>All tasks are replaced as in an update. Replicas that have used up their restart attempts get new ones.</p>
    );
  }
  if (change.kind !== "scale") {
    return (
      <p>
        The service has <code>{shortImage(imageOf(service.Spec))}</code> now. The new image is pinned to its digest, and
        the service keeps its registry credentials.
      </p>
    );
  }
  return (
    <>
      <p>The service has {plural(scaleOf(service.Spec) ?? 0, "replica")} now.</p>
      {/^0+$/.test(change.replicas) && <Notice tone="warn">All of its tasks will stop.</Notice>}
    </>
  );
}

/** Every change of a job without a schedule runs it, and so does a new task template of a one-shot service. */
function RunWarning({ service, kind }: { service: Service; kind: Kind }): JSX.Element | null {
  if (!isJob(service) && service.ServiceStatus?.CompletedTasks && kind !== "scale") {
    return <Notice tone="warn">Replacing its completed tasks runs them again.</Notice>;
  }
  if (!isJob(service) || service.CronStatus || kind === "run") return null;
  const how = { rollback: ", with the previous specification", image: ", with this image" };
  return <Notice tone="warn">The job will run again{kind === "rollback" || kind === "image" ? how[kind] : ""}.</Notice>;
}

interface DialogProps {
  service: Service;
  kind: Kind;
  action: string;
  onClose: () => void;
}

function ChangeDialog({ service, kind, action, onClose }: DialogProps): JSX.Element {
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
  const change = changeOf(kind, text, shown.data ?? service);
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
  const titles: Partial<Record<Kind, string>> = {
    image: `Change the image of ${name}`,
    run: `Run ${name} now`,
    end: `End the trial of ${name}`,
  };
  return (
    <Confirm
      name={action}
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
      <RunWarning service={service} kind={kind} />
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

export function TrialActions({ service }: { service: Service }): JSX.Element {
  const [open, setOpen] = useState<Kind>();
  const button = (kind: Kind, icon: IconName, obstacle?: string): JSX.Element => (
    <ActionButton
      name={NAMES[kind]}
      icon={icon}
      ability="release"
      serviceId={service.ID}
      obstacle={obstacle}
      onClick={() => setOpen(kind)}
    />
  );
  return (
    <>
      {button("promote", "check", service.Trial?.State === "running" ? undefined : "Not all canaries run.")}
      {button("end", "undo")}
      {open && <ChangeDialog service={service} kind={open} action={NAMES[open]} onClose={() => setOpen(undefined)} />}
    </>
  );
}

export function ServiceActions({ service }: { service: Service }): JSX.Element {
  const hasWayBack = rollbackTarget(useReleases({ service: service.ID }).data) ?? service.PreviousSpec;
  const [open, setOpen] = useState<{ kind: Kind; action: string }>();
  const isFailing = isTroubled(useHealth()(service)) && replicas(service).running < expectedTasks(service);
  const nameOf = (it: Kind): string => (it === "restart" && isFailing ? "Try again" : NAMES[it]);
  const button = (it: Kind, icon: IconName, obstacle?: string): JSX.Element => (
    <ActionButton
      name={nameOf(it)}
      icon={icon}
      ability={it === "scale" && isJob(service) ? "scaleJob" : "release"}
      serviceId={service.ID}
      obstacle={obstacle}
      onClick={() => setOpen({ kind: it, action: nameOf(it) })}
    />
  );
  const isGlobal = scaleOf(service.Spec) === undefined;
  return (
    <>
      {isJob(service) ? button("run", "play") : button("restart", "restart")}
      {button("scale", "scale", isGlobal ? "A global service has one task on each node." : undefined)}
      {button("image", "image")}
      <EnvironmentAction service={service} />
      {button("rollback", "undo", hasWayBack ? undefined : "The service has no previous specification.")}
      {service.Spec.Mode.Replicated && <RebalanceAction service={service} />}
      {open && <ChangeDialog service={service} {...open} onClose={() => setOpen(undefined)} />}
    </>
  );
}
