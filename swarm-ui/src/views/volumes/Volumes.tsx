// Volumes with their homes and copies.

import type { JSX } from "preact";
import type { VolumeHome, VolumeHomes } from "../../api/types.ts";
import type { Loaded } from "../../data/poll.ts";
import { useSession } from "../../data/session.ts";
import { useServices, useVolumeCopies, useVolumes } from "../../data/swarm.ts";
import { bytes, natural, sentence } from "../../model/format.ts";
import { matches } from "../../model/search.ts";
import { rank } from "../../model/tone.ts";
import { isMountOf, sizeOn, volumeState, withCopies } from "../../model/volume.ts";
import { href, setQuery, useRoute } from "../../router.ts";
import { SearchField } from "../../ui/Controls.tsx";
import { Card, Facts, PageHeader } from "../../ui/Page.tsx";
import { Await, Empty, Notice } from "../../ui/States.tsx";
import { Badge, StateBadge, Status } from "../../ui/Status.tsx";
import { type Column, Table } from "../../ui/Table.tsx";
import { ContainersCard } from "../parts/Containers.tsx";
import { NodeLink, Nothing } from "../parts/links.tsx";
import { Missing } from "../parts/Missing.tsx";
import { TimelineCard } from "../parts/Timeline.tsx";
import { ServiceTable } from "../services/Services.tsx";

/** The homes at once, and the sizes when the nodes have measured them. */
export function useMeasuredVolumes(): Loaded<VolumeHomes> {
  const [{ data, error }, measured] = [useVolumes(), useVolumeCopies()];
  const Warnings = measured.error ? [`cannot measure the volumes: ${measured.error.message}`] : measured.data?.Warnings;
  return { data: data && { Volumes: withCopies(data.Volumes, measured.data?.Volumes ?? []), Warnings }, error };
}

function home(volume: VolumeHome): JSX.Element {
  return volume.NodeID && volume.State !== "lost" ? (
    <NodeLink id={volume.NodeID} />
  ) : (
    <span class="muted">{volume.Home || "–"}</span>
  );
}

function note({ Move: move, Message: message }: VolumeHome): string {
  return sentence(move ? `${move.Phase}, ${bytes(move.DoneBytes)} of ${bytes(move.TotalBytes)}` : message);
}

function size(value: number | null | undefined): JSX.Element | string {
  return typeof value === "number" ? bytes(value) : <Nothing />;
}

/** The sizes are those on `node`, or else on each volume's home. */
export function VolumeTable({ volumes, node }: { volumes: readonly VolumeHome[]; node?: string }): JSX.Element {
  const others = (it: VolumeHome): string[] =>
    it.Copies?.map((copy) => copy.Node).filter((name) => name !== it.Home) ?? [];
  const sizeOf = (it: VolumeHome): number | undefined => sizeOn(it, node ?? (it.Home || (others(it)[0] ?? "")));
  const name = (it: VolumeHome): JSX.Element => (
    <a class="name" href={href.volume(it.Name)}>
      {it.Name}
    </a>
  );
  const columns: Column<VolumeHome>[] = [
    { title: "Volume", sort: (it) => it.Name, cell: name },
    {
      title: "State",
      sort: (it) => rank(volumeState(it).tone),
      cell: (it) => <Status tone={volumeState(it).tone}>{volumeState(it).label}</Status>,
    },
    { title: "Home", sort: (it) => it.Home, cell: home },
    { title: "Policy", wide: true, sort: (it) => it.Policy, cell: (it) => it.Policy || <Nothing /> },
    {
      title: "Other copies",
      wide: true,
      cell: (it) => <span class="image-name">{others(it).join(", ") || <Nothing />}</span>,
    },
    { title: "Size", numeric: true, sort: (it) => sizeOf(it) ?? -1, cell: (it) => size(sizeOf(it)) },
  ];
  const rows = volumes.toSorted((one, other) => natural(one.Name, other.Name));
  return <Table label="Volumes" rows={rows} rowKey={(it) => it.Name} columns={columns} detail={note} />;
}

export function VolumesView(): JSX.Element {
  const search = useRoute().query.get("q") ?? "";
  const loaded = useMeasuredVolumes();
  const list = ({ Volumes: all }: VolumeHomes): JSX.Element => {
    const shown = all.filter((it) => matches(search, it.Name, it.Home));
    if (shown.length > 0) return <VolumeTable volumes={shown} />;
    return <Empty icon="volume" title={all.length > 0 ? "No volume matches" : "No service has a volume yet"} />;
  };
  return (
    <>
      <PageHeader title="Volumes" status={loaded.data && <Badge>{loaded.data.Volumes.length}</Badge>} />
      <div class="toolbar">
        <SearchField label="Filter volumes" value={search} onInput={(q) => setQuery({ q })} />
      </div>
      <Card flush>
        <Await loaded={loaded} what="the volumes">
          {list}
        </Await>
        {loaded.data?.Warnings?.map((text) => (
          <p key={text} class="card-note">
            {sentence(text)}
          </p>
        ))}
      </Card>
    </>
  );
}

function Users({ name }: { name: string }): JSX.Element {
  const { Role: role } = useSession();
  const none =
    role === "admin"
      ? "No service mounts this volume"
      : `The role ${role} does not see what services and containers mount`;
  return (
    <Card title="Services" flush>
      <Await loaded={useServices()} what="the services">
        {(all) => {
          const users = all.filter((it) =>
            it.Spec.TaskTemplate.ContainerSpec?.Mounts?.some((mount) => isMountOf(mount, name)),
          );
          return users.length > 0 ? (
            <ServiceTable services={users} />
          ) : (
            <Empty icon={role === "admin" ? "service" : "lock"} title={none} />
          );
        }}
      </Await>
    </Card>
  );
}

export function VolumeView({ name }: { name: string }): JSX.Element {
  const loaded = useMeasuredVolumes();
  const measured = useVolumeCopies();
  const volume = loaded.data?.Volumes.find((it) => it.Name === name);
  if (!volume) return <Missing kind="volume" name={name} loaded={loaded.data ? measured : loaded} />;
  const state = volumeState(volume);
  const copies = volume.Copies?.map(({ Node, Bytes, Sealed }) => (
    <span key={Node}>
      <a href={href.node(Node)}>{Node}</a>: {size(Bytes)} {Sealed && <Badge>sealed</Badge>}
    </span>
  ));
  return (
    <>
      <PageHeader title={name} crumbs={[["Volumes", "#/volumes"]]} status={<StateBadge state={state} />} />
      {note(volume) && <Notice tone={state.tone === "ok" ? "warn" : state.tone}>{note(volume)}</Notice>}
      <div class="columns">
        <Card title="Details">
          <Facts
            items={[
              ["Home", home(volume)],
              ["Policy", volume.Policy || "none"],
              ["Copies", copies],
            ]}
          />
        </Card>
        <TimelineCard title="History" id={name} limit={4} />
      </div>
      <Users name={name} />
      <ContainersCard of={(it) => it.Volumes.includes(name)} />
    </>
  );
}
