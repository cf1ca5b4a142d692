//! What `crushtool -h` and `--help-output` say. The options are described in this project's words; the names are Ceph's.

pub(super) const USAGE: &str = "usage: crushtool [option...]

Shows, modifies and tests CRUSH maps. The options are applied in this order: read or build a map, set tunables,
modify the map, show and test it, write it.

Read or build
   -i, --infn FILE                 read a binary map (- is standard input)
   -d, --decompile FILE            read a binary map and print it as text (to the file of -o, if given)
   -c, --compile FILE              compile a text map
   --build --num_osds N LAYER...   build a map of N devices; a layer is NAME (uniform|list|tree|straw|straw2) SIZE
   --enable-unsafe-tunables        allow all tunables (always on; accepted for compatibility)

Set tunables
   --set-choose-local-tries N
   --set-choose-local-fallback-tries N
   --set-choose-total-tries N
   --set-chooseleaf-descend-once 0|1
   --set-chooseleaf-vary-r N
   --set-chooseleaf-stable 0|1
   --set-straw-calc-version 0|1
   --set-allowed-bucket-algs MASK

Modify
   --add-item ID WEIGHT NAME [--loc TYPE NAME]...
   --update-item ID WEIGHT NAME [--loc TYPE NAME]...
   --remove-item NAME
   --reweight-item NAME WEIGHT
   --add-bucket NAME TYPE [--loc TYPE NAME]...
   --move NAME --loc TYPE NAME [--loc TYPE NAME]...
   --reweight                      recalculate all bucket weights
   --rebuild-class-roots           rebuild the shadow trees of the device classes
   --create-simple-rule NAME ROOT TYPE firstn|indep [--device-class CLASS]
   --create-replicated-rule NAME ROOT TYPE [--device-class CLASS]
   --remove-rule NAME
   --set-subtree-class BUCKET CLASS
   --reclassify [--reclassify-bucket MATCH CLASS PARENT]... [--reclassify-root BUCKET CLASS]...

Show and test
   --tree                          print the CRUSH hierarchy
   --bucket-tree --bucket-name B   list the devices below a bucket
   --dump [-f|--format FORMAT]     dump the map as json, xml or html (each also -pretty), table or table-kv
   --show-location ID              print the CRUSH location of a device
   --check [MAX_ID]                validate names, types and device IDs
   --test                          run rules over a range of inputs
      [--min-x X] [--max-x X] [--x X] [--min-rule R] [--max-rule R] [--rule R] [--ruleset R]
      [--num-rep N] [--pool-id P] [--batches B] [-w|--weight ID WEIGHT]... [--simulate]
      [--show-utilization] [--show-utilization-all] [--show-statistics] [--show-mappings]
      [--show-bad-mappings] [--show-choose-tries] [--output-csv] [--output-name PREFIX]
   --compare FILE                  count the test mappings that differ in another map

Write
   -o, --outfn FILE                write the modified map to FILE
";

pub(super) const CSV_FILES: &str = "data output from testing routine ...
   absolute_weights                the weight of each device
   device_utilization_all          how often each device was chosen, and was expected to be
   device_utilization              device_utilization_all, for devices that are in
   placement_information           the devices chosen for each input
   proportional_weights_all        the share of each device in the sum of the weights
   proportional_weights            proportional_weights_all, for devices that are in
";
