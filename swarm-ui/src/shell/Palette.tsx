// The search for any object.

import type { JSX } from "preact";
import { useEffect, useState } from "preact/hooks";
import { useSession } from "../data/session.ts";
import {
  useById,
  useContainers,
  useFiles,
  useNetworks,
  useNodes,
  useServices,
  useTasks,
  useVolumes,
} from "../data/swarm.ts";
import { shortImage } from "../model/image.ts";
import { hostname, reference } from "../model/node.ts";
import { may } from "../model/roles.ts";
import { type Findable, ranked, taskFilter } from "../model/search.ts";
import { byStack, imageOf } from "../model/service.ts";
import { href, navigate } from "../router.ts";
import { Dialog } from "../ui/Dialog.tsx";
import { Icon, type IconName } from "../ui/Icon.tsx";
import { useTaskName } from "../views/parts/links.tsx";
import { SECTIONS } from "./sections.ts";

const SHOWN = 30;
/** Tasks are looked up by the manager, once the user has stopped typing for this long. */
const PAUSE_MS = 200;

interface Item extends Findable {
  kind: string;
  icon: IconName;
  to: string;
}

const DEPLOY: Item = { kind: "action", name: "Deploy a stack", icon: "upload", to: href.deploy() };

function useItems(search: string): Item[] {
  const [settled, setSettled] = useState("");
  useEffect(() => {
    const timer = setTimeout(() => setSettled(search), PAUSE_MS);
    return () => clearTimeout(timer);
  }, [search]);
  const services = useServices().data ?? [];
  const nodes = [...useById(useNodes()).values()];
  const networks = useNetworks().data ?? [];
  const volumes = useVolumes().data?.Volumes ?? [];
  const tasks = useTasks(taskFilter(settled)).data ?? [];
  const containers = useContainers().data?.Rows ?? [];
  const secrets = useFiles("secret").data ?? [];
  const actions = may(useSession(), "deploy") ? [DEPLOY] : [];
  const nameOf = useTaskName();
  const item = (icon: IconName, name: string, to: string, id?: string, detail?: string): Item => {
    return { kind: icon, icon, name, to, id, detail };
  };
  return [
    ...SECTIONS.map(({ name, icon, to }) => ({ kind: "view", name, icon, to })),
    ...actions,
    ...services.map(({ ID, Spec }) =>
      item("service", Spec.Name, href.service(Spec.Name), ID, shortImage(imageOf(Spec))),
    ),
    ...byStack(services).flatMap(([name]) => (name ? [item("stack", name, href.stack(name))] : [])),
    ...nodes.map((it) => item("node", hostname(it), href.node(reference(it, nodes)), it.ID, it.Status.Addr)),
    ...networks.map((it) => item("network", it.Name, href.network(it.Name), it.Id)),
    ...volumes.map((it) => item("volume", it.Name, href.volume(it.Name))),
    ...secrets.map((it) => item("secret", it.Spec.Name, href.file("secret", it.Spec.Name), it.ID)),
    ...containers.map(({ ID, Name, Node, Image }) => ({
      ...item("task", Name, href.node(Node), ID, `${shortImage(Image)} on ${Node}`),
      kind: "container",
    })),
    ...tasks.map((it) => item("task", nameOf(it), href.task(it.ID), it.ID, it.ID)),
  ];
}

export function Palette({ onClose }: { onClose: () => void }): JSX.Element {
  const [search, setSearch] = useState("");
  const [wanted, setWanted] = useState(0);
  const found = ranked(useItems(search), search).slice(0, SHOWN);
  const at = Math.min(wanted, found.length - 1);
  useEffect(() => document.getElementById(`found-${at}`)?.scrollIntoView({ block: "nearest" }), [at]);
  const onKeyDown = (event: KeyboardEvent): void => {
    const step = { ArrowDown: 1, ArrowUp: found.length - 1 }[event.key];
    if (step !== undefined && found.length > 0) {
      setWanted((at + step) % found.length);
    } else if (event.key === "Enter" && found[at]) {
      navigate(found[at].to);
      onClose();
    } else {
      return;
    }
    event.preventDefault();
  };
  return (
    <Dialog label="Search" kind="palette" onClose={onClose}>
      <div class="palette-input">
        <Icon name="search" />
        <input
          role="combobox"
          aria-label="Search"
          aria-expanded={found.length > 0}
          aria-controls="found"
          aria-activedescendant={at < 0 ? undefined : `found-${at}`}
          placeholder="Search services, tasks, containers, nodes and more"
          spellcheck={false}
          value={search}
          onKeyDown={onKeyDown}
          onInput={(event) => {
            setSearch(event.currentTarget.value);
            setWanted(0);
          }}
        />
        <kbd>Esc</kbd>
      </div>
      <div id="found" class="palette-list" role="listbox" aria-label="Results" hidden={found.length === 0}>
        {found.map(({ name, detail, kind, icon, to, id }, index) => (
          <a
            key={`${to} ${id}`}
            id={`found-${index}`}
            href={to}
            class="palette-item"
            role="option"
            aria-selected={index === at}
            onClick={onClose}
          >
            <Icon name={icon} />
            <span class="palette-name">{name}</span>
            <span class="palette-detail">{detail}</span>
            <span class="muted">{kind}</span>
          </a>
        ))}
      </div>
      {found.length === 0 && (
        <p class="palette-none" role="status">
          Nothing has this name, ID, image or address.
        </p>
      )}
    </Dialog>
  );
}
