//! Matches the fields of a record's schema to a table's columns, and extends the columns as the schema needs.
//!
//! Existing columns decide how a field is stored, so a field keeps its form when the schema or the limits would now
//! choose another one.

use super::{
    columns::{Columns, LEAVES_MAX, too_many_columns},
    companion,
    convert::column_type,
    misfit::Misfit,
    names::{NAME_BYTES_MAX, Names, Resolved},
    options::Encoding,
};
use crate::schema::{Field, Lineage, Primitive, Schema, Type};
use cairn_schema::shape::{self, Kind, Shape};
use std::{cmp::Reverse, collections::HashSet, ops::Range};

/// The depths from which new lists, maps and records are JSON text. The first whose columns fit applies. Readers limit the
/// nesting of a table's metadata, in which each struct takes three levels.
const DEPTHS: [usize; 5] = [16, 8, 4, 2, 1];
/// New lists, maps and structs leave the remaining columns to the fields of later schemas.
const NESTED_LEAVES_MAX: usize = 900;
/// Bounds the fields without a column, which the limit on columns does not count.
const PLAN_BYTES_MAX: usize = 8 << 20;
/// No column has this id, so a name with it counts as dropped.
const DROPPED_ID: i32 = -1;
/// The column of a value that is not a record.
const WHOLE_VALUE: &str = "value";

/// How to write the records of one schema. It is valid until [`Columns::replace`].
pub(super) struct Plan {
    pub(super) members: Vec<Member>,
    /// Whether the only member is the whole value, instead of a field.
    pub(super) is_whole_value: bool,
    pub(super) memory_bytes: usize,
}

/// A field of a record. Members are in the order of the JSON text.
pub(super) struct Member {
    pub(super) name: String,
    /// Its column and its companion, except dropped ones, or the reason why it cannot have a column.
    pub(super) targets: Result<Vec<Target>, Misfit>,
}

/// A column that a field fills.
pub(super) struct Target {
    /// The position among the members of its struct or table.
    position: usize,
    /// The position of its first Parquet column within those of its struct or table.
    pub(super) offset: usize,
    pub(super) node: Node,
}

pub(super) struct Node {
    /// The number of Parquet columns.
    pub(super) leaves: usize,
    /// The column's declared encoding.
    pub(super) encoding: Option<Encoding>,
    pub(super) step: Step,
}

pub(super) enum Step {
    Primitive(Kind, Primitive),
    /// With the Parquet columns that the schema has no field for.
    Struct(Vec<Member>, Vec<Range<usize>>),
    List(Box<Node>),
    /// With the node of the values.
    Map(Box<Node>),
    /// The column holds only the branch of a union with this name.
    Branch(String, Box<Node>),
    /// The column has another structure than the field, so only null fits.
    Mismatch,
}

/// A plan, and the columns that it needs.
pub(super) struct Planned {
    pub(super) plan: Plan,
    pub(super) schema: Schema,
    pub(super) last_id: i32,
}

pub(super) fn plan(shape: &Shape, columns: &Columns) -> Result<Planned, Misfit> {
    let nested = DEPTHS.into_iter().find_map(|depth| attempt(shape, columns, depth, NESTED_LEAVES_MAX).ok());
    nested.map_or_else(|| attempt(shape, columns, 0, LEAVES_MAX), Ok)
}

fn attempt(shape: &Shape, columns: &Columns, depth_max: usize, leaves_max: usize) -> Result<Planned, Misfit> {
    let mut planner = Planner {
        shape,
        columns,
        lineage: columns.schema().lineage.clone(),
        last_id: columns.last_id(),
        leaves: columns.leaves(),
        leaves_max,
        depth_max,
        enclosing: Vec::new(),
        memory_bytes: 0,
    };
    let whole =
        [shape::Member { name: WHOLE_VALUE.to_owned(), aliases: Vec::new(), kind: shape.root.clone() }];
    let members = if let Kind::Record(index) = shape.root {
        planner.enclosing.push(index);
        planner.record(index)
    } else {
        whole.as_slice()
    };
    let mut schema = columns.schema().clone();
    let (members, _) = planner.members(members, Lineage::ROOT, &mut schema.fields, 0)?;
    if planner.memory_bytes > PLAN_BYTES_MAX {
        return Err(too_many_columns());
    }
    schema.lineage = planner.lineage;
    let is_whole_value = !matches!(shape.root, Kind::Record(_));
    let plan = Plan { members, is_whole_value, memory_bytes: planner.memory_bytes };
    Ok(Planned { plan, schema, last_id: planner.last_id })
}

/// The struct or table whose members the planner is matching.
struct Scope<'a> {
    parent: i32,
    depth: usize,
    fields: &'a mut Vec<Field>,
    names: Names,
    /// The positions of the columns that have exactly the name of a field.
    named: HashSet<usize>,
    filled: HashSet<usize>,
}

impl Scope<'_> {
    fn is_free(&self, position: usize) -> bool {
        !self.named.contains(&position) && !self.filled.contains(&position)
    }

    /// Finds a field's column by its name, and then by its aliases. A former name never takes the column of another field.
    fn resolve(&mut self, member: &shape::Member) -> Result<Resolved, Misfit> {
        if matches!(self.names.resolve(&member.name)?, Resolved::Existing(position) if !self.is_free(position))
        {
            self.names.release(&member.name);
        }
        let own = self.names.resolve(&member.name)?;
        if !matches!(own, Resolved::New(_)) {
            return Ok(own);
        }
        let mut aliases = member.aliases.iter().filter_map(|alias| self.names.resolve(alias).ok());
        let inherited = aliases.find(|resolved| match resolved {
            Resolved::Existing(position) => self.is_free(*position),
            Resolved::Dropped => true,
            Resolved::New(_) => false,
        });
        Ok(inherited.unwrap_or(own))
    }
}

/// Visits each column at most once, so the limit on columns also bounds the time for a schema that expands exponentially.
struct Planner<'a> {
    shape: &'a Shape,
    columns: &'a Columns,
    lineage: Lineage,
    last_id: i32,
    leaves: usize,
    leaves_max: usize,
    depth_max: usize,
    /// The records around the current field.
    enclosing: Vec<usize>,
    memory_bytes: usize,
}

impl<'a> Planner<'a> {
    fn record(&self, index: usize) -> &'a [shape::Member] {
        self.shape.records.get(index).map(Vec::as_slice).unwrap_or_default()
    }

    /// Plans the members of the struct `parent`. Also returns the Parquet columns that no member fills.
    fn members(
        &mut self,
        members: &[shape::Member],
        parent: i32,
        fields: &mut Vec<Field>,
        depth: usize,
    ) -> Result<(Vec<Member>, Vec<Range<usize>>), Misfit> {
        let names = if depth == 0 {
            Names::of_table(fields, &self.lineage)
        } else {
            Names::of_struct(parent, fields, &self.lineage)
        };
        let named = members.iter().filter_map(|member| names.position(&member.name)).collect();
        let mut scope = Scope { parent, depth, fields, names, named, filled: HashSet::new() };
        let mut planned = Vec::new();
        for member in members {
            self.memory_bytes += member.name.len() + 4 * size_of::<Member>();
            if self.memory_bytes > PLAN_BYTES_MAX {
                return Err(too_many_columns());
            }
            let targets = match self.targets(member, &mut scope) {
                // An attempt with fewer levels may have room for the field.
                Err(misfit) if self.depth_max > 0 && misfit == too_many_columns() => return Err(misfit),
                targets => targets,
            };
            planned.push(Member { name: member.name.clone(), targets });
        }
        let filled = scope.filled;
        // Only now does each column have its final number of Parquet columns.
        let mut offsets = Vec::new();
        let mut unfilled = Vec::new();
        let mut end = 0;
        for (position, field) in fields.iter().enumerate() {
            let start = end;
            end += field.ty.leaves();
            offsets.push(start);
            if !filled.contains(&position) {
                unfilled.push(start..end);
            }
        }
        self.memory_bytes += unfilled.capacity() * size_of::<Range<usize>>();
        for target in planned.iter_mut().flat_map(|member| &mut member.targets).flatten() {
            target.offset = offsets.get(target.position).copied().unwrap_or_default();
        }
        Ok((planned, unfilled))
    }

    /// Finds or adds the column of a field, and its companion if it needs one.
    fn targets(&mut self, member: &shape::Member, scope: &mut Scope<'_>) -> Result<Vec<Target>, Misfit> {
        let shape::Member { name, kind, .. } = member;
        let first = self.column(scope.resolve(member)?, kind, scope)?;
        if first.is_some_and(|position| scope.filled.contains(&position)) {
            return Err(Misfit::new("an earlier field of the schema fills the same column"));
        }
        let column = first.and_then(|position| scope.fields.get(position));
        // Other versions of the schema have only one of the names.
        if !member.aliases.is_empty() {
            let id = column.map_or(DROPPED_ID, |column| column.id);
            for other in std::iter::once(name).chain(&member.aliases) {
                if matches!(scope.names.resolve(other), Ok(Resolved::New(_)))
                    && self.lineage.name_count() < LEAVES_MAX
                {
                    self.lineage.add_name(scope.parent, other, id);
                }
            }
        }
        let declared = self.columns.declared(name, first).filter(|_| scope.depth == 0);
        let second = match declared {
            Some(declared) => declared.companion,
            None if column.is_some_and(|column| companion::suits(column, kind, &self.lineage)) => None,
            None => self.companion(member, first.is_some(), scope)?,
        };
        let mut targets = Vec::new();
        for position in first.into_iter().chain(second) {
            if let Some(field) = scope.fields.get_mut(position).filter(|_| scope.filled.insert(position)) {
                let is_declared_text = declared.is_some() && field.ty == Primitive::String.into();
                let kind = match kind {
                    Kind::Temporal(_) | Kind::Union(_) if is_declared_text => &Kind::Json,
                    _ => kind,
                };
                targets.push(Target { position, offset: 0, node: self.node(kind, field, scope.depth)? });
            }
        }
        Ok(targets)
    }

    fn companion(
        &mut self,
        member: &shape::Member,
        may_add: bool,
        scope: &mut Scope<'_>,
    ) -> Result<Option<usize>, Misfit> {
        let is_full = self.depth_max == 0 && self.leaves >= self.leaves_max;
        match scope.names.resolve(&companion::name_for_kind(&member.name, &member.kind)) {
            Ok(Resolved::Existing(position)) if scope.is_free(position) => Ok(Some(position)),
            Ok(new @ Resolved::New(_)) if may_add && !is_full => self.column(new, &member.kind, scope),
            _ => Ok(None),
        }
    }

    /// Adds the column if it is new, and returns its position.
    fn column(
        &mut self,
        resolved: Resolved,
        kind: &Kind,
        scope: &mut Scope<'_>,
    ) -> Result<Option<usize>, Misfit> {
        Ok(match resolved {
            Resolved::Existing(position) => Some(position),
            Resolved::Dropped => None,
            Resolved::New(name) => {
                let position = scope.fields.len();
                scope.fields.push(self.new_field(&name, kind, scope.depth)?);
                scope.names.insert(&name, position);
                Some(position)
            }
        })
    }

    /// Returns the branch of a union that continues a column from before the field became a union.
    fn branch<'b>(&self, branches: &'b [shape::Member], column: &Field) -> Option<&'b shape::Member> {
        let members: HashSet<_> = column.ty.children().iter().map(|field| &field.name).collect();
        let likeness = |kind: &Kind| match kind {
            Kind::Record(index) => {
                self.record(*index).iter().filter(|member| members.contains(&member.name)).count()
            }
            _ => usize::from(column_type(kind).is_some_and(|ty| column.ty == ty.into())),
        };
        let suitable = branches.iter().filter(|branch| companion::suits(column, &branch.kind, &self.lineage));
        suitable.min_by_key(|branch| Reverse(likeness(&branch.kind)))
    }

    /// Creates a column whose structs have no members yet. [`node`](Self::node) adds them.
    fn new_field(&mut self, name: &str, kind: &Kind, depth: usize) -> Result<Field, Misfit> {
        if self.leaves >= self.leaves_max {
            return Err(too_many_columns());
        }
        self.last_id += 1;
        let id = self.last_id;
        let ty = match kind {
            Kind::List(element) if depth < self.depth_max => {
                Type::List(Box::new(self.new_field("element", element, depth + 1)?))
            }
            Kind::Map(value) if depth < self.depth_max => {
                let key = Field { required: true, ..self.new_field("key", &Kind::String, depth + 1)? };
                Type::Map(Box::new([key, self.new_field("value", value, depth + 1)?]))
            }
            // Parquet has neither recursive nor empty structs.
            Kind::Record(index)
                if depth < self.depth_max
                    && !self.enclosing.contains(index)
                    && self.record(*index).iter().any(|member| member.name.len() <= NAME_BYTES_MAX) =>
            {
                Type::Struct(Vec::new())
            }
            _ => {
                self.leaves += 1;
                Type::Primitive(column_type(kind).unwrap_or(Primitive::String))
            }
        };
        Ok(Field::optional(id, name, ty))
    }

    fn node(&mut self, kind: &Kind, column: &mut Field, depth: usize) -> Result<Node, Misfit> {
        if *kind == Kind::String && column.ty == Primitive::String.into() {
            self.lineage.plain_strings.insert(column.id);
        }
        let suits = companion::suits(column, kind, &self.lineage);
        let step = match (kind, &mut column.ty) {
            (Kind::Union(_), _) if suits => Step::Primitive(Kind::Json, Primitive::String),
            (Kind::Union(branches), _) => match self.branch(branches, column) {
                Some(branch) => {
                    Step::Branch(branch.name.clone(), Box::new(self.node(&branch.kind, column, depth)?))
                }
                None => Step::Mismatch,
            },
            (_, Type::Primitive(primitive)) => match column_type(kind) {
                Some(wider) if primitive.promotes_to(wider) => {
                    *primitive = wider;
                    Step::Primitive(kind.clone(), wider)
                }
                Some(_) => Step::Primitive(kind.clone(), *primitive),
                None => Step::Primitive(Kind::Json, *primitive),
            },
            (Kind::Record(index) | Kind::VariableDecimal { record: index, .. }, Type::Struct(fields)) => {
                let record = self.record(*index);
                self.enclosing.push(*index);
                let (members, unfilled) = self.members(record, column.id, fields, depth + 1)?;
                self.enclosing.pop();
                Step::Struct(members, unfilled)
            }
            (Kind::List(kind), Type::List(element)) => {
                Step::List(Box::new(self.node(kind, element, depth + 1)?))
            }
            (Kind::Map(kind), Type::Map(entry)) => {
                let [key, value] = &mut **entry;
                if key.ty == Type::Primitive(Primitive::String) {
                    Step::Map(Box::new(self.node(kind, value, depth + 1)?))
                } else {
                    Step::Mismatch
                }
            }
            _ => Step::Mismatch,
        };
        self.memory_bytes += 4 * size_of::<Target>();
        Ok(Node { leaves: column.ty.leaves(), encoding: self.columns.encoding(column), step })
    }
}
