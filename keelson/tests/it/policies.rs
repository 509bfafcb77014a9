//! Policies of admission, with the controller that checks them.

use crate::unprivileged::Unprivileged;

#[test]
fn a_policy_is_warned_of_a_field_that_its_kind_lacks_until_it_is_mended() {
    let user = Unprivileged::with_nodes(1);
    user.apply(
        "---\n{apiVersion: apiextensions.k8s.io/v1, kind: CustomResourceDefinition, metadata: {name: boats.sea.example},
        spec: {group: sea.example, scope: Cluster, names: {plural: boats, kind: Boat}, versions: [{name: v1, served: true,
        storage: true, schema: {openAPIV3Schema: {type: object, properties: {masts: {type: integer}}}}}]}}",
    );
    let status = "jsonpath={.status.observedGeneration}:{.status.typeChecking.expressionWarnings[*].fieldRef}";
    for (field, told) in [("mast", "1:spec.validations[0].expression"), ("masts", "2:")] {
        user.apply(&format!(
            "---\n{{apiVersion: admissionregistration.k8s.io/v1, kind: ValidatingAdmissionPolicy, metadata: {{name: p}},
            spec: {{validations: [{{expression: object.{field} < 4}}], matchConstraints: {{resourceRules:
            [{{operations: [CREATE], apiGroups: [sea.example], apiVersions: [v1], resources: [boats]}}]}}}}}}"
        ));
        user.until(&["get", "validatingadmissionpolicy", "p", "-o", status], told);
    }
}
