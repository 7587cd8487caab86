# These are the entries that release 1.3.0 shipped, without their text. Git would take a full copy
# for a rename, and merge a site's own entries into this file.
- {controle: CT-24, justification: x, relu_par: responsable du projet, le: 2026-12-31, revoir_avant: 2027-06-30, selon_la_machine: true}
- {controle: LI-04, justification: x, relu_par: responsable du projet, le: 2026-11-22, revoir_avant: 2027-05-22, selon_la_machine: true, sur_une_machine: true}
- {controle: LI-05, justification: x, relu_par: responsable du projet, le: 2026-11-22, revoir_avant: 2027-11-22}
- {controle: LI-07, justification: x, relu_par: responsable du projet, le: 2026-11-22, revoir_avant: 2027-02-22}
- {controle: LI-08, justification: x, relu_par: responsable du projet, le: 2026-11-22, revoir_avant: 2027-11-22}
- {controle: LI-09, justification: x, relu_par: responsable du projet, le: 2026-11-22, revoir_avant: 2027-11-22, selon_la_machine: true}
- {controle: LI-10, justification: x, relu_par: responsable du projet, le: 2026-11-22, revoir_avant: 2027-11-22}
- {controle: LI-11, justification: x, relu_par: responsable du projet, le: 2026-11-22, revoir_avant: 2027-11-22, selon_la_machine: true}
- {controle: LI-12, justification: x, relu_par: responsable du projet, le: 2026-11-22, revoir_avant: 2027-05-22}
- {controle: LI-13, justification: x, relu_par: responsable du projet, le: 2026-11-22, revoir_avant: 2027-05-22}
- {controle: LI-14, selon_la_machine: true, justification: x, relu_par: responsable du projet, le: 2026-11-22, revoir_avant: 2027-05-22}
- {controle: LI-15, justification: x, relu_par: responsable du projet, le: 2026-12-17, revoir_avant: 2027-06-17, selon_la_machine: true}
