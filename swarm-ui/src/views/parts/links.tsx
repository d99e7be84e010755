// Links to objects that are known by their IDs.

import type { JSX } from "preact";
import type { Task } from "../../api/types.ts";
import { useById, useNodes, useServices } from "../../data/swarm.ts";
import { digestOf, shortImage } from "../../model/image.ts";
import { hostname } from "../../model/node.ts";
import { taskName } from "../../model/task.ts";
import { href } from "../../router.ts";

export function useTaskName(): (task: Task) => string {
  const services = useById(useServices());
  const nodes = useById(useNodes());
  return (task) =>
    taskName(task, services.get(task.ServiceID ?? "")?.Spec.Name, nodes.get(task.NodeID ?? "")?.Description?.Hostname);
}

export function Nothing(): JSX.Element {
  return <span class="muted">–</span>;
}

export function NodeLink({ id }: { id: string | undefined }): JSX.Element {
  const node = useNodes().data?.find((it) => it.ID === id);
  if (!id) return <Nothing />;
  return (
    <a class="plain" href={href.node(id)}>
      {node ? hostname(node) : id.slice(0, 12)}
    </a>
  );
}

/** Where an object of an event or a problem is shown, if anywhere. */
export function objectLink(type: string, id: string, name: string): string | undefined {
  const links: Record<string, string> = {
    service: href.service(name),
    node: href.node(id),
    network: href.network(name),
    volume: href.volume(name),
    secret: href.file("secret", name),
    config: href.file("config", name),
  };
  return links[type];
}

export function ImageName({ image }: { image: string }): JSX.Element {
  return (
    <span class="mono image-name" title={digestOf(image) ? image : undefined}>
      {shortImage(image)}
    </span>
  );
}
