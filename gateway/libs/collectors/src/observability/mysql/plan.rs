//! Converts MySQL query plans to the common plan format.

use serde_json::Value;

use super::super::{
    plan::{PlanDetails, PlanNode},
    statement::normalize_condition,
};

/// Operations that wrap other steps: MySQL's key and the common name.
const AROUND: [(&str, &str); 3] = [
    ("grouping_operation", "Grouping Operation"),
    ("ordering_operation", "Ordering Operation"),
    ("duplicates_removal", "Duplicates Removal"),
];

/// Converts a query block. Returns `None` if the optimizer found that no row can match.
pub(super) fn convert_plan(block: &Value) -> Option<PlanNode> {
    let message = block["message"].as_str().unwrap_or_default();
    (!message.contains("no matching row in const table")).then(|| convert_block(block))
}

fn convert_block(block: &Value) -> PlanNode {
    if block["table"].is_object() {
        return convert_table(&block["table"]);
    }
    if let Some(tables) = block["nested_loop"].as_array() {
        return build_join_tree(tables);
    }
    for (name, operation) in AROUND {
        if block[name].is_object() {
            return wrap_blocks(operation, [&block[name]]);
        }
    }
    match block["union_result"]["query_specifications"].as_array() {
        Some(parts) => wrap_blocks("Union", parts.iter().map(|part| &part["query_block"])),
        None => wrap_blocks("Unknown", []),
    }
}

fn wrap_blocks<'b>(operation: &str, blocks: impl IntoIterator<Item = &'b Value>) -> PlanNode {
    PlanNode {
        operation: operation.to_owned(),
        children: blocks.into_iter().map(convert_block).collect(),
        ..PlanNode::default()
    }
}

fn convert_table(table: &Value) -> PlanNode {
    let text = |value: &Value| value.as_str().map(str::to_owned);
    let materialized = &table["materialized_from_subquery"]["query_block"];
    let materialized = materialized
        .is_object()
        .then(|| wrap_blocks("Materialized Subquery", [materialized]));
    let attached = table["attached_subqueries"]
        .as_array()
        .into_iter()
        .flatten();
    let attached = attached.map(|part| wrap_blocks("Attached Subquery", [&part["query_block"]]));
    PlanNode {
        operation: "Table Scan".to_owned(),
        details: PlanDetails {
            estimated_rows: table["rows_produced_per_join"].as_i64().unwrap_or_default(),
            estimated_cost: table["cost_info"]["prefix_cost"]
                .as_str()
                .and_then(|cost| cost.parse().ok()),
            alias: text(&table["table_name"]),
            access_type: table["access_type"].as_str().map(str::to_lowercase),
            key_used: text(&table["key"]),
            join_algorithm: (table["using_join_buffer"] == "hash join").then_some("hash"),
            condition: table["attached_condition"]
                .as_str()
                .map(normalize_condition),
            ..PlanDetails::default()
        },
        children: materialized.into_iter().chain(attached).collect(),
    }
}

/// Converts a list of tables to a left-deep join tree.
fn build_join_tree(tables: &[Value]) -> PlanNode {
    let join = |algorithm: &'static str, children| PlanNode {
        operation: match algorithm {
            "hash" => "Hash Join",
            _ => "Nested Loop Join",
        }
        .to_owned(),
        details: PlanDetails {
            join_algorithm: Some(algorithm),
            ..PlanDetails::default()
        },
        children,
    };
    let tables = tables.iter().filter(|part| part["table"].is_object());
    let mut tables = tables.map(|part| convert_table(&part["table"]));
    let Some(first) = tables.next() else {
        return join("nested_loop", Vec::new());
    };
    let mut count = 1;
    let all = tables.fold(first, |before, mut next| {
        count += 1;
        let algorithm = next.details.join_algorithm.take().unwrap_or("nested_loop");
        join(algorithm, vec![before, next])
    });
    match count {
        1 => join("nested_loop", vec![all]),
        _ => all,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn converts_plan_to_common_format() {
        let scan = |name: &str| {
            json!({"table": {
                "table_name": name, "access_type": "ALL", "rows_produced_per_join": 9,
                "cost_info": {"prefix_cost": "1.50"}
            }})
        };
        let mut hashed = scan("b");
        hashed["table"]["using_join_buffer"] = "hash join".into();
        hashed["table"]["attached_condition"] = "(`s`.`b`.`c` = 'secret')".into();
        let block = json!({"ordering_operation": {"nested_loop": [scan("a"), hashed, scan("c")]}});

        let table = |name: &str| {
            json!({
                "operation": "Table Scan",
                "details": {"estimatedRows": 9, "estimatedCost": 1.5, "alias": name, "accessType": "all"}
            })
        };
        let mut second = table("b");
        second["details"]["condition"] = "( `s` . `b` . `c` = ? )".into();
        assert_eq!(
            serde_json::to_value(convert_plan(&block)).unwrap(),
            json!({
                "operation": "Ordering Operation",
                "details": {"estimatedRows": 0},
                "children": [{
                    "operation": "Nested Loop Join",
                    "details": {"estimatedRows": 0, "joinAlgorithm": "nested_loop"},
                    "children": [{
                        "operation": "Hash Join",
                        "details": {"estimatedRows": 0, "joinAlgorithm": "hash"},
                        "children": [table("a"), second]
                    }, table("c")]
                }]
            })
        );
        assert_eq!(
            convert_plan(&json!({"message": "no matching row in const table"})),
            None
        );

        let union = json!({"union_result": {"query_specifications": [{"query_block": scan("a")}]}});
        assert_eq!(
            convert_plan(&union).unwrap().children[0].operation,
            "Table Scan"
        );
    }
}
