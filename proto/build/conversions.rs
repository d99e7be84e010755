//! Generates `impl Wire` for every core type that has a message or enum in the `.proto` files. Each
//! field is converted to the core type's field of the same name, by the rules in
//! `src/convert/mod.rs`. The tables below contain the exceptions. A field that exists on only one
//! side causes a compile error in the generated code.

use std::fmt::Write as _;

use prost_types::{
    DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorSet,
    OneofDescriptorProto, field_descriptor_proto::Type,
};

/// Core types outside `swarm_model::types`, by module. `message=Type` means that the core type has
/// another name than the message.
const ELSEWHERE: [(&str, &str); 23] = [
    ("swarm_model::types", "ReleaseOutcome"),
    (
        "swarm_model::requests",
        "ReleaseRow ReleaseChange OpenedRelease StackRollback",
    ),
    (
        "swarm_model::types",
        "Archive Repository BackupSnapshot=Snapshot BackupFault BackupRun BackupPhase Recovery RestoreOrder RestorePhase VolumeRestore",
    ),
    (
        "swarm_model::agent_call",
        "BackupCall BackupJob BackupOutcome BackupProgress PruneTarget Pruned",
    ),
    (
        "swarm_model::requests",
        "BackupActivity BackupChange BackupChanged BackupReport BackupRow UncoveredMount",
    ),
    ("swarm_model::backup_store", "BackupStore"),
    ("swarm_model::exposure", "Exposure"),
    ("swarm_model::labels::backup", "Retention"),
    (
        "swarm_model::agent_call",
        "ProbePath ProbeRequest ProbePartner ProbeObservations ProbeLink LostBurst NetworkTestReport ProbeResult NetworkProblem UntestedNode",
    ),
    (
        "swarm_model::types",
        "Volume VolumeData VolumePolicy VolumeUser ReplicaCopy SearchReply VolumeMove MovePhase MoveRetry OldCopy OtherCopy Recheck LaterCopy Standby Watch WatchState CycleFault Generation VolumeAccess AddressRange Ban BanShard BanChange BanOutcome User UserSpec UserRole",
    ),
    (
        "swarm_model::matrix",
        "MatrixQuery EdgeFilter MatrixCoverage=Coverage EdgeRow EdgeSample=Sample EdgeKey Party PartyKind EdgeCounts=Counts DropPackets VerdictPackets",
    ),
    ("swarm_model::volumes", "VolumeReport VolumeFact"),
    (
        "swarm_model::requests",
        "ApiCertificate SecretReply ServiceStatus=ServiceCounts",
    ),
    ("swarm_model::requests", "PluginLeftover=Leftover"),
    ("swarm_model::import", "CopyVerdict=Verdict"),
    (
        "swarm_model::netfilter",
        "FirewallDump=Dump HostTopology=Topology HostRoute=Route",
    ),
    (
        "swarm_model::agent_call",
        "AgentRequest VolumePass VolumeCopy ExecRequest CallInput ReplyItem ImageInfo CallFailure Connection ConnectionState ServiceTraffic DropReport PolicyTraffic Verification MapDifference ImportRequest ImportReply Survey SurveyedContainer SurveyedVolume SurveyedImage PluginCall PluginMethod PluginFailure PluginFault HostUsage TaskUsage StandaloneContainer DiagnosticFile CaptureRequest CaptureBatch CapturedFrame",
    ),
    (
        "swarm_model::assignments",
        "Activity Assignment AssignmentKey EndpointInfo ServiceInfo Peer ProtectedPort FileInfo VolumeInfo AttachRequest WantedNetwork Resume HeldItem",
    ),
    (
        "crate::client::session",
        "AgentMessage=AgentEvent Hello Welcome ManagerInfo Trust",
    ),
    (
        "crate::client::logs",
        "LogSelector LogMessage LogBatch LogSubscription LogPublication",
    ),
    (
        "swarm_model::logs::query",
        "LogOptions=LogQuery LogStream=LogSource",
    ),
    (
        "swarm_model::requests",
        "Deployment NewNetwork DeployedFile DeployedService DeploymentPlan PlanOmission=Omission PlanStep PlanKind PlanAction PlanRefusal RefusedField ServicePreview=Preview Rotation RotatedService RebalancePlan PlannedMove StayingService PlacedTasks RefusedNodes VolumeChange Grant Problem Findings ManagerFinding SwarmCounts",
    ),
    (
        "crate::client",
        "InitRequest InitReply=Initialized ManagerState Phase NodeCertificate ClusterEvent",
    ),
];

/// The core types of a `oneof` that is not the only field of its message. One without a row is
/// converted by hand.
const CHOICES: [(&str, &str); 1] = [("ServiceSpec.mode", "swarm_model::types::ServiceMode")];

/// Messages with the fields of one variant of a core enum. The variants of those in [`TUPLES`] have
/// no field names.
const VARIANTS: [&str; 7] = [
    "Empty",
    "ReplicatedMode",
    "GlobalMode",
    "ReplicatedJobMode",
    "GlobalJobMode",
    "NamedResource",
    "CountedResource",
];
const TUPLES: [&str; 4] = ["Activities", "EndpointKey", "TaskStatuses", "Programmed"];

/// Fields of core types that are never sent. The receiver sets them to their default.
const KEPT: [(&str, &[&str]); 13] = [
    // Nodes need only know whether to keep their local copy.
    (
        "Archive",
        &[
            "generation",
            "has_lost_history",
            "is_opted_out",
            "group",
            "max_freeze",
            "attempt",
            "error",
            "is_skipped",
            "snapshot",
            "shrunk_from",
            "pruned",
            "prune_error",
            "checks",
            "checked",
            "count",
            "oldest",
            "successor",
        ],
    ),
    ("Volume", &["restored_at", "awaits_restore"]),
    // Managers compare requests with it, and read it from their own store.
    ("Meta", &["older_spec"]),
    (
        "Cluster",
        &[
            "user_root",
            "lock",
            "removed",
            "removed_networks",
            "encrypts_since",
            "backups",
        ],
    ),
    ("Deployment", &["restores"]),
    ("JobStatus", &["is_rollback"]),
    ("PluginState", &["pool", "error"]),
    ("RootCa", &["key_pem"]),
    ("RootRotation", &["key_pem"]),
    (
        "Service",
        &[
            "slot_nodes",
            "inherited_volumes",
            "rebalance",
            "author",
            "has_untried_change",
            "release_outcome",
        ],
    ),
    ("StartHold", &["is_repaired"]),
    // Managers show the first two in the status, and nodes get the last as mounts.
    (
        "Task",
        &[
            "volume_warning",
            "missing_data",
            "rebalanced",
            "inherited_volumes",
        ],
    ),
    // Agents note them.
    ("ServiceInfo", &["removed", "former"]),
];

/// Generates the conversions of all messages and enums that have a core type.
pub(crate) fn generate(descriptors: &FileDescriptorSet) -> String {
    let mut text = String::new();
    for file in &descriptors.file {
        let model = file.name().ends_with("types.proto");
        for enumeration in &file.enum_type {
            if let Some(core) = core_type(enumeration.name(), model) {
                text += &enum_impl(enumeration, &core);
            }
        }
        for message in &file.message_type {
            if let Some(core) = core_type(message.name(), model) {
                text += &message_impl(message, &core, descriptors);
            }
        }
    }
    text
}

/// The core type of a message or enum. For `types.proto` it is the model's type of the same name.
fn core_type(name: &str, model: bool) -> Option<String> {
    for (module, names) in ELSEWHERE {
        for entry in names.split(' ') {
            let (message, core) = entry.split_once('=').unwrap_or((entry, entry));
            if message == name {
                return Some(format!("{module}::{core}"));
            }
        }
    }
    (model && !VARIANTS.contains(&name)).then(|| format!("swarm_model::types::{name}"))
}

fn wire_impl(core: &str, message: &str, to_wire: &str, from_wire: &str) -> String {
    format!(
        "impl Wire for {core} {{
    type Message = {message};
    fn to_wire(&self) -> {message} {{ {to_wire} }}
    fn from_wire(message: {message}) -> Result<Self, ConvertError> {{ {from_wire} }}
}}
"
    )
}

/// An enum is sent as its number. 0 means that the sender does not know the field, and is read as
/// the default.
fn enum_impl(enumeration: &EnumDescriptorProto, core: &str) -> String {
    let name = enumeration.name();
    let prefix = format!("{}_", snake(name).to_uppercase());
    let (mut to_wire, mut from_wire) = (String::new(), String::new());
    for value in enumeration.value.iter().filter(|value| value.number() != 0) {
        let variant = value
            .name()
            .strip_prefix(&prefix)
            .unwrap_or_else(|| value.name());
        let (variant, number) = (camel(&variant.to_lowercase()), value.number());
        _ = write!(to_wire, "Self::{variant} => {number}, ");
        _ = write!(from_wire, "{number} => Self::{variant}, ");
    }
    let to_wire = format!("match self {{ {to_wire} }}");
    let from_wire = format!(
        "Ok(match message {{ 0 => Self::default(), {from_wire}
        value => return Err(ConvertError::UnknownEnum {{ name: \"{name}\", value }}) }})"
    );
    wire_impl(core, "i32", &to_wire, &from_wire)
}

fn message_impl(message: &DescriptorProto, core: &str, all: &FileDescriptorSet) -> String {
    let name = message.name();
    let module = snake(name);
    let is_choice = |field: &&FieldDescriptorProto| {
        field.oneof_index.is_some() && !field.proto3_optional.unwrap_or_default()
    };
    let (choices, plain): (Vec<_>, Vec<_>) = message.field.iter().partition(is_choice);
    let choice = choices.first().and_then(|field| {
        message
            .oneof_decl
            .get(usize::try_from(field.oneof_index()).ok()?)
    });
    let Some(choice) = choice.map(OneofDescriptorProto::name) else {
        return struct_impl(name, core, plain.iter().map(|field| field.name()));
    };
    let kind = format!("wire::{module}::{}", camel(choice));
    let (to_wire, from_wire) = variants(&choices, &kind, all);
    if plain.is_empty() {
        // The message has no other fields, and its core type is an enum.
        let to_wire = format!("wire::{name} {{ {choice}: Some({to_wire}) }}");
        let from_wire = format!(
            "let message = message.{choice}.ok_or(ConvertError::Missing)
            .map_err(|error| error.within(\"{choice}\"))?; {from_wire}"
        );
        return wire_impl(core, &format!("wire::{name}"), &to_wire, &from_wire);
    }
    let path = format!("{name}.{choice}");
    let core_choice = CHOICES.iter().find(|(message, _)| *message == path);
    let of_choice = core_choice.map(|(_, core)| wire_impl(core, &kind, &to_wire, &from_wire));
    let names = plain.iter().map(|field| field.name()).chain([choice]);
    format!("impl Choice for {kind} {{}}\n")
        + &of_choice.unwrap_or_default()
        + &struct_impl(name, core, names)
}

fn struct_impl<'a>(name: &str, core: &str, fields: impl Iterator<Item = &'a str>) -> String {
    let (mut to_wire, mut from_wire) = (String::new(), String::new());
    for field in fields {
        let core = core_name(field);
        _ = write!(to_wire, "{field}: Field::to_field(&self.{core}), ");
        _ = write!(from_wire, "{core}: read(\"{field}\", message.{field})?, ");
    }
    for field in KEPT
        .iter()
        .filter(|(message, _)| *message == name)
        .flat_map(|(_, fields)| *fields)
    {
        _ = write!(from_wire, "{field}: Default::default(), ");
    }
    let message = format!("wire::{name}");
    let to_wire = format!("{message} {{ {to_wire} }}");
    wire_impl(
        core,
        &message,
        &to_wire,
        &format!("Ok(Self {{ {from_wire} }})"),
    )
}

/// The conversions of a `oneof` in both directions. A variant contains either a converted value or
/// the fields of a message that has no core type.
fn variants(
    choices: &[&FieldDescriptorProto],
    kind: &str,
    all: &FileDescriptorSet,
) -> (String, String) {
    let (mut to_wire, mut from_wire) = (String::new(), String::new());
    for field in choices {
        let (name, variant) = (field.name(), camel(field.name()));
        let Some(message) = variant_message(field, all) else {
            _ = write!(
                to_wire,
                "Self::{variant}(value) => {kind}::{variant}(value.to_wire()), "
            );
            _ = write!(
                from_wire,
                "{kind}::{variant}(value) => Self::{variant}(read(\"{name}\", value)?), "
            );
            continue;
        };
        let (mut names, mut to, mut from) = (String::new(), String::new(), String::new());
        let is_tuple = TUPLES.contains(&message.name());
        for field in message.field.iter().map(FieldDescriptorProto::name) {
            let core = core_name(field);
            let label = if is_tuple {
                String::new()
            } else {
                format!("{core}: ")
            };
            _ = write!(names, "{core}, ");
            _ = write!(to, "{field}: Field::to_field({core}), ");
            _ = write!(from, "{label}read(\"{field}\", value.{field})?, ");
        }
        let (open, close) = match (message.field.is_empty(), is_tuple) {
            (true, _) => ("", ""),
            (false, true) => ("(", ")"),
            (false, false) => ("{ ", "}"),
        };
        let message = message.name();
        let value = if names.is_empty() { "_" } else { "value" };
        _ = write!(
            to_wire,
            "Self::{variant}{open}{names}{close} => {kind}::{variant}(wire::{message} {{ {to} }}), "
        );
        _ = write!(
            from_wire,
            "{kind}::{variant}({value}) => Self::{variant}{open}{from}{close}, "
        );
    }
    (
        format!("match self {{ {to_wire} }}"),
        format!("Ok(match message {{ {from_wire} }})"),
    )
}

/// The message of a `oneof` field whose fields become those of the core variant.
fn variant_message<'a>(
    field: &FieldDescriptorProto,
    all: &'a FileDescriptorSet,
) -> Option<&'a DescriptorProto> {
    let name = field.type_name().rsplit('.').next()?;
    let (file, message) = all.file.iter().find_map(|file| {
        let message = file
            .message_type
            .iter()
            .find(|message| message.name() == name)?;
        Some((file, message))
    })?;
    let model = file.name().ends_with("types.proto");
    (field.r#type() == Type::Message && core_type(name, model).is_none()).then_some(message)
}

/// The core name of a field. Names of times and durations end in their unit only in messages,
/// because the core types have units.
fn core_name(field: &str) -> &str {
    field.strip_suffix("_ns").unwrap_or(field)
}

/// Converts `on_failure` to `OnFailure`.
fn camel(text: &str) -> String {
    let capital = |word: &str| word[..1].to_uppercase() + &word[1..];
    text.split('_').map(capital).collect()
}

/// Converts `OnFailure` to `on_failure`.
fn snake(text: &str) -> String {
    let mut snake = String::new();
    for letter in text.chars() {
        if letter.is_uppercase() && !snake.is_empty() {
            snake.push('_');
        }
        snake.extend(letter.to_lowercase());
    }
    snake
}
