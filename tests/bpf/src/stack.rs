//! How much stack the programs need, as kernels before 6.8 count: the frame of every function takes
//! a multiple of 32 bytes, and those of a chain of calls at most 512 together
//! (`check_max_stack_depth`, kernel/bpf/verifier.c). A newer kernel counts in steps of 16 and
//! accepts more.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use anyhow::{Context as _, Result};
use aya_obj::Object;
use aya_obj::generated::bpf_insn;

/// The kernel's limit.
pub const LIMIT: u32 = 512;
const STEP: u32 = 32;

/// `call` (linux/bpf.h), and in its source register that it calls a function of the program.
const CALL: u8 = 0x85;
const OWN_FUNCTION: u8 = 1;
/// `dst = src` and `dst += imm`, 64 bits.
const MOVE: u8 = 0xbf;
const ADD: u8 = 0x07;
/// Loads and stores: the lower three bits of an instruction.
const CLASS: u8 = 7;
const LOAD: u8 = 1;
const STORE_IMMEDIATE: u8 = 2;
const STORE: u8 = 3;
/// The register that points to the end of the frame.
const FRAME: u8 = 10;

/// The chain of calls that needs most.
#[derive(Debug, Default, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Deepest {
    /// Bytes.
    pub bytes: u32,
    /// Functions with their frames.
    pub chain: Vec<(String, u32)>,
    /// Functions in the longest chain, which may be another one.
    pub frames: u32,
}

/// How many functions a chain may have (`MAX_CALL_FRAMES`). Newer kernels allow more global ones.
pub const MAX_FRAMES: u32 = 8;

/// The deepest chain of each program.
pub fn deepest(bytes: &[u8]) -> Result<BTreeMap<String, Deepest>> {
    let mut object = Object::parse(bytes)?;
    let names: BTreeMap<u32, String> = object
        .functions
        .values()
        .filter_map(|function| {
            Some((
                function.func_info.func_info.first()?.type_id,
                function.name.clone(),
            ))
        })
        .collect();
    let sections: HashSet<usize> = object
        .functions
        .keys()
        .map(|(section, _)| *section)
        .collect();
    object.relocate_calls(&sections)?;
    let programs = object.programs.iter();
    programs
        .map(|(name, program)| {
            let function = object.functions.get(&program.function_key());
            let function = function.with_context(|| format!("no code of {name}"))?;
            let code = Code::new(&function.instructions);
            let info = function.func_info.func_info.iter();
            let at: BTreeMap<usize, &String> = info
                .filter_map(|info| {
                    Some((
                        usize::try_from(info.insn_off).ok()?,
                        names.get(&info.type_id)?,
                    ))
                })
                .collect();
            let mut deepest = code.from(0, &mut BTreeMap::new());
            for (place, _) in &mut deepest.1 {
                let start: usize = place.parse()?;
                if let Some(name) = at.get(&start) {
                    place.clone_from(name);
                }
            }
            let (bytes, chain) = deepest;
            let frames = code.frames(0, &mut BTreeMap::new());
            Ok((
                name.clone(),
                Deepest {
                    bytes,
                    chain,
                    frames,
                },
            ))
        })
        .collect()
}

/// A program with the functions that it calls, one after the other.
struct Code<'a> {
    instructions: &'a [bpf_insn],
    starts: BTreeSet<usize>,
}

type Chain = (u32, Vec<(String, u32)>);

impl<'a> Code<'a> {
    fn new(instructions: &'a [bpf_insn]) -> Self {
        let mut code = Self {
            instructions,
            starts: BTreeSet::from([0]),
        };
        let calls: Vec<usize> = (0..instructions.len())
            .filter_map(|at| code.callee(at))
            .collect();
        code.starts.extend(calls);
        code
    }

    fn callee(&self, at: usize) -> Option<usize> {
        let instruction = &self.instructions[at];
        let is_call = instruction.code == CALL && instruction.src_reg() == OWN_FUNCTION;
        let to = i64::try_from(at).ok()? + 1 + i64::from(instruction.imm);
        is_call.then(|| usize::try_from(to).ok())?
    }

    /// The length of the longest chain that begins with the function at `start`.
    fn frames(&self, start: usize, known: &mut BTreeMap<usize, u32>) -> u32 {
        if let Some(frames) = known.get(&start) {
            return *frames;
        }
        let end = self.starts.range(start + 1..).next().copied();
        let called =
            (start..end.unwrap_or(self.instructions.len())).filter_map(|at| self.callee(at));
        let below = called.map(|callee| self.frames(callee, known)).max();
        let frames = 1 + below.unwrap_or(0);
        known.insert(start, frames);
        frames
    }

    /// The deepest chain that begins with the function at `start`.
    fn from(&self, start: usize, known: &mut BTreeMap<usize, Chain>) -> Chain {
        if let Some(chain) = known.get(&start) {
            return chain.clone();
        }
        let end = self.starts.range(start + 1..).next().copied();
        let range = start..end.unwrap_or(self.instructions.len());
        let frame = self.frame(range.clone());
        let called: BTreeSet<usize> = range.filter_map(|at| self.callee(at)).collect();
        let chains = called.iter().map(|callee| self.from(*callee, known));
        let (below, mut chain) = chains.max().unwrap_or_default();
        chain.insert(0, (start.to_string(), frame));
        let chain = (below + frame.max(1).next_multiple_of(STEP), chain);
        known.insert(start, chain.clone());
        chain
    }

    /// The lowest address that the function uses below its frame pointer.
    fn frame(&self, range: std::ops::Range<usize>) -> u32 {
        let mut lowest = 0;
        for at in range {
            let one = &self.instructions[at];
            let class = one.code & CLASS;
            let is_load = class == LOAD && one.src_reg() == FRAME;
            let is_store = [STORE, STORE_IMMEDIATE].contains(&class) && one.dst_reg() == FRAME;
            if is_load || is_store {
                lowest = lowest.min(i32::from(one.off));
            }
            if one.code == MOVE
                && one.src_reg() == FRAME
                && let Some(next) = self.instructions.get(at + 1)
                && next.code == ADD
                && next.dst_reg() == one.dst_reg()
            {
                lowest = lowest.min(next.imm);
            }
        }
        lowest.unsigned_abs()
    }
}
