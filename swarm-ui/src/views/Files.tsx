// Secrets and configs, and who uses which version of each.

import type { JSX } from "preact";
import type { StoredFile } from "../api/types.ts";
import { useFiles, useServices, useTasks } from "../data/swarm.ts";
import { commandLine } from "../model/changes.ts";
import { type FileKind, isForBackups, possibleUsers, type Use, usesOf } from "../model/files.ts";
import { natural, sentence } from "../model/format.ts";
import { matches } from "../model/search.ts";
import { href, setQuery, useRoute } from "../router.ts";
import { Command } from "../ui/Command.tsx";
import { SearchField } from "../ui/Controls.tsx";
import { Card, Facts, LabelList, PageHeader, Tabs } from "../ui/Page.tsx";
import { Await, Empty } from "../ui/States.tsx";
import { Badge, Status } from "../ui/Status.tsx";
import { type Column, Table } from "../ui/Table.tsx";
import { Ago } from "../ui/Time.tsx";
import { Missing } from "./parts/Missing.tsx";

const TABS = [
  { id: "secret", text: "Secrets", to: "#/secrets" },
  { id: "config", text: "Configs", to: "#/configs" },
];

function Summary({ file, uses }: { file: StoredFile; uses: readonly Use[] }): JSX.Element {
  if (isForBackups(file)) return <Status tone="ok">Used by the backups</Status>;
  const retired = uses.filter((it) => !it.isCurrent).length;
  if (retired > 0) return <Status tone="warn">{retired} on a retired version</Status>;
  return uses.length > 0 ? <Status tone="ok">Current</Status> : <Status tone="idle">Unused</Status>;
}

export function FilesView({ kind }: { kind: FileKind }): JSX.Element {
  const search = useRoute().query.get("q") ?? "";
  const loaded = useFiles(kind);
  const services = useServices();
  const title = sentence(`${kind}s`);
  const uses = (it: StoredFile): Use[] => usesOf(kind, it, services.data ?? [], []);
  const name = (it: StoredFile): JSX.Element => (
    <a class="name" href={href.file(kind, it.Spec.Name)}>
      {it.Spec.Name}
    </a>
  );
  const columns: Column<StoredFile>[] = [
    { title: sentence(kind), sort: (it) => it.Spec.Name, cell: name },
    { title: "Specified version", cell: (it) => <Summary file={it} uses={uses(it)} /> },
    { title: "Services", numeric: true, sort: (it) => uses(it).length, cell: (it) => uses(it).length },
    {
      title: "Updated",
      numeric: true,
      wide: true,
      sort: (it) => Date.parse(it.UpdatedAt),
      cell: (it) => <Ago time={it.UpdatedAt} />,
    },
  ];
  const list = (all: StoredFile[]): JSX.Element => {
    const rows = all.filter((it) => matches(search, it.Spec.Name));
    rows.sort((one, other) => natural(one.Spec.Name, other.Spec.Name));
    if (rows.length > 0) return <Table label={title} rows={rows} rowKey={(it) => it.ID} columns={columns} />;
    return <Empty icon={kind} title={all.length > 0 ? `No ${kind} matches` : `The swarm has no ${kind}s`} />;
  };
  return (
    <>
      <PageHeader title={title} status={loaded.data && <Badge>{loaded.data.length}</Badge>} />
      <Tabs label="Secrets and configs" current={kind} tabs={TABS} />
      <div class="toolbar">
        <SearchField label={`Filter ${kind}s`} value={search} onInput={(q) => setQuery({ q })} />
      </div>
      <Card flush>
        <Await loaded={services.data ? loaded : { error: services.error }} what={`the ${kind}s`}>
          {list}
        </Await>
      </Card>
    </>
  );
}

const USES: Column<Use>[] = [
  {
    title: "Service",
    sort: (it) => it.service.Spec.Name,
    cell: ({ service: { Spec } }) => (
      <a class="name" href={href.service(Spec.Name)}>
        {Spec.Name}
      </a>
    ),
  },
  {
    title: "Version",
    sort: (it) => Number(it.isCurrent),
    cell: (it) => <Status tone={it.isCurrent ? "ok" : "warn"}>{it.isCurrent ? "Current" : "Retired"}</Status>,
  },
  { title: "ID", wide: true, cell: (it) => <code>{it.version}</code> },
  { title: "Running tasks", numeric: true, sort: (it) => it.running, cell: (it) => it.running },
];

function Users({ kind, file }: { kind: FileKind; file: StoredFile }): JSX.Element {
  const services = useServices();
  const users = possibleUsers(kind, file, services.data ?? []);
  const tasks = useTasks(users.length > 0 ? { service: users.map((it) => it.ID) } : null);
  const uses = usesOf(kind, file, users, tasks.data ?? []);
  const note = (it: Use): string | false => !it.isSpecified && "New tasks do not get this version.";
  const withoutServices = isForBackups(file) ? "The off-site backups use this secret" : `No service uses this ${kind}`;
  return (
    <>
      <Card title="Used by" flush>
        <Await<unknown> loaded={users.length > 0 ? tasks : services} what="the services">
          {() =>
            uses.length > 0 ? (
              <Table
                label="Used by"
                rows={uses}
                rowKey={(it) => it.service.ID + it.version}
                columns={USES}
                detail={note}
              />
            ) : (
              <Empty icon="service" title={withoutServices} />
            )
          }
        </Await>
      </Card>
      {uses.some((it) => it.isSpecified && !it.isCurrent) && (
        <div class="labelled">
          <span>To roll all of them to the content of a file</span>
          <Command text={commandLine(kind, "update", file.Spec.Name, "FILE")} />
        </div>
      )}
    </>
  );
}

export function FileView({ kind, name }: { kind: FileKind; name: string }): JSX.Element {
  const loaded = useFiles(kind);
  const file = loaded.data?.find((it) => it.Spec.Name === name);
  if (!file) return <Missing kind={kind} name={name} loaded={loaded} />;
  return (
    <>
      <PageHeader title={name} crumbs={[[sentence(`${kind}s`), `#/${kind}s`]]} />
      <div class="columns">
        <Card title="Current version">
          <Facts
            items={[
              ["ID", <code key="id">{file.ID}</code>],
              ["Created", <Ago key="created" time={file.CreatedAt} />],
            ]}
          />
        </Card>
        <Card title="Labels">
          <LabelList labels={file.Spec.Labels} />
        </Card>
      </div>
      <Users kind={kind} file={file} />
    </>
  );
}
