// Who uses which version of a secret or config. All versions have one name, and the lists have only the current one.

import type { Service, StoredFile, Task, TaskSpec } from "../api/types.ts";
import { natural } from "./format.ts";
import { isRunning } from "./task.ts";

export type FileKind = "secret" | "config";

/** Whether it is the secret of the off-site backups, which no service can mount. */
export function isForBackups(file: StoredFile): boolean {
  return file.Spec.Labels?.["swarm.backup.schedule"] !== undefined;
}

/** The IDs of the versions of a file that a specification refers to. */
export function versionsIn(spec: TaskSpec | undefined, kind: FileKind, file: StoredFile): string[] {
  const { Secrets = [], Configs = [] } = spec?.ContainerSpec ?? {};
  const all =
    kind === "secret"
      ? Secrets.map((it) => ({ id: it.SecretID, name: it.SecretName }))
      : Configs.map((it) => ({ id: it.ConfigID, name: it.ConfigName }));
  return all.filter(({ id, name }) => id === file.ID || name === file.Spec.Name).map((it) => it.id);
}

/** A service and one version that it uses. */
export interface Use {
  service: Service;
  version: string;
  isCurrent: boolean;
  /** Whether new tasks get this version. */
  isSpecified: boolean;
  running: number;
}

/** Retired versions come first. During an update, and while it is paused, tasks run with one that is not specified. */
export function usesOf(kind: FileKind, file: StoredFile, services: readonly Service[], tasks: readonly Task[]): Use[] {
  const uses = services.flatMap((service) => {
    const specified = versionsIn(service.Spec.TaskTemplate, kind, file);
    const own = tasks.filter((it) => it.ServiceID === service.ID && isRunning(it));
    const ofTasks = own.map((it) => versionsIn(it.Spec, kind, file));
    return [...new Set([...specified, ...ofTasks.flat()])].map((version) => ({
      service,
      version,
      isCurrent: version === file.ID,
      isSpecified: specified.includes(version),
      running: ofTasks.filter((it) => it.includes(version)).length,
    }));
  });
  const name = (it: Use): string => it.service.Spec.Name;
  return uses.sort((one, other) => Number(one.isCurrent) - Number(other.isCurrent) || natural(name(one), name(other)));
}

/** The services whose tasks may have a version of the file. */
export function possibleUsers(kind: FileKind, file: StoredFile, services: readonly Service[]): Service[] {
  return services.filter(({ Spec, PreviousSpec }) =>
    [Spec, PreviousSpec].some((it) => versionsIn(it?.TaskTemplate, kind, file).length > 0),
  );
}
